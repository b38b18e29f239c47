// tests/kit/src/redis/apps.rs describes the arguments and the output.
const { setTimeout: sleep } = require("node:timers/promises");

const [name, key, ...ports] = process.argv.slice(2);
const sentinels = ports.map((port) => ({ host: "127.0.0.1", port: Number(port) }));

// Both libraries report each broken connection as an event, and reconnect by themselves.
const connect = {
  ioredis: () => new (require("ioredis"))({ name, sentinels, socketTimeout: 500 }).on("error", () => {}),
  "node-redis": () =>
    require("redis").createSentinel({ name, sentinelRootNodes: sentinels }).on("error", () => {}).connect(),
};

async function main() {
  const primary = await connect[key]();
  for (let number = 0; ; number++) {
    // Both libraries retry only unanswered commands. So WAIT may reach a new primary without its SET. EXISTS is sent
    // together with WAIT, and detects the missing key.
    const own = `${key}:${number}`;
    const answers = await Promise.allSettled([primary.set(own, number), primary.wait(1, 100), primary.exists(own)]);
    const error = answers.find((answer) => answer.reason)?.reason.message;
    console.log(`${Date.now()} ${number} ${error ?? (answers.every((it) => it.value) ? "ok" : "unreplicated")}`);
    await sleep(10);
  }
}

main();
