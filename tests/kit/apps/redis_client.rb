# tests/kit/src/redis/apps.rs describes the arguments and the output.
$LOAD_PATH.concat(Dir["#{__dir__}/../../../target/tools/debian/usr/share/rubygems-integration/all/gems/*/lib"])
require "redis-client"

$stdout.sync = true
name, key, *ports = ARGV
sentinels = ports.map { |port| { host: "127.0.0.1", port: port.to_i } }
primary = RedisClient.sentinel(name: name, sentinels: sentinels, role: :master).new_client
(0..).each do |number|
  begin
    _, replicas = primary.pipelined do |pipeline|
      pipeline.call("SET", "#{key}:#{number}", number)
      pipeline.call("WAIT", 1, 100)
    end
    outcome = replicas.positive? ? "ok" : "unreplicated"
  rescue RedisClient::Error => e
    outcome = e.class
  end
  puts "#{(Time.now.to_f * 1000).to_i} #{number} #{outcome}"
  sleep 0.01
end
