# For `test_sidekiq.py`: one job with this number dies, as after its last retry.

require "sidekiq"
require "sidekiq/api"

Sidekiq.configure_client do |config|
  config.redis = { url: ENV.fetch("APPLICATION_URL"), network_timeout: 900, reconnect_attempts: 0 }
end

now = Time.now.to_f
job = {
  "retry" => true, "queue" => "default", "class" => "Job", "args" => [Integer(ARGV[0])],
  "jid" => SecureRandom.hex(12), "created_at" => now, "enqueued_at" => now,
  "error_message" => "execution expired", "error_class" => "Net::OpenTimeout",
  "failed_at" => now, "retry_count" => 25, "retried_at" => now
}
Sidekiq::DeadSet.new.kill(Sidekiq.dump_json(job), notify_failure: false)
