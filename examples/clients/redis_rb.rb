# redis-rb asks Sentinel for the leader. Each node of respraft answers as a sentinel.
require "redis"

$stdout.sync = true
sentinels = ARGV.map { |node| node.split(":") }.map { |host, port| { host: host, port: port.to_i } }
redis = Redis.new(url: "redis://mymaster", sentinels: sentinels, role: :master, reconnect_attempts: 0)
loop do
  puts redis.incr("count")
rescue Redis::BaseConnectionError, Errno::ECONNRESET => error # The next command asks for the leader again.
  warn error.message
end
