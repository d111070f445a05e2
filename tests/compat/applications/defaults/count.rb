# Arguments: the driver and a port. See test_rolling_restart.py.
require "redis"

$stdout.sync = true
name, port = ARGV
client = Redis.new(cluster: ["redis://127.0.0.1:#{port}"])
(0...16).cycle do |number|
  begin
    client.incr("#{name}:#{number}")
    puts "ok"
  rescue Redis::BaseError => error
    puts "error #{error.inspect}"
  end
  sleep 0.02
end
