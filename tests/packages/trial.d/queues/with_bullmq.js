const { Queue, Worker } = require("bullmq");
const fs = require("fs");

const address = process.env.SYSTEM == "sentinel"
  ? { name: "mymaster", sentinels: [1, 2, 3].map(n => ({ host: `10.0.0.${n}`, port: 26379 })) }
  : { host: "10.0.0.1", port: 6380 };
const connection = { ...address, password: "change-me", db: 3 };
const note = (kind, line) => fs.appendFileSync(`bullmq.${kind}`, `${line}\n`);

async function produce() {
  const queue = new Queue("jobs", { connection }).on("error", console.log);
  while (!fs.existsSync("enough")) {
    const job = `${fs.readFileSync("phase", "utf8").trim()} ${Date.now() / 1000}`;
    await queue.add("job", { job }).then(() => note("accepted", job), error => note("refused", `${job} ${error}`));
    await new Promise(resolve => setTimeout(resolve, 200));
  }
  process.exit();
}

if (process.argv.includes("work")) {
  new Worker("jobs", async ({ data }) => note("done", data.job), { connection }).on("error", console.log);
} else {
  produce();
}
