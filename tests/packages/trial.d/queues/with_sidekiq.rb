require "sidekiq"

Redis.silence_deprecations = true
address = { url: "redis://10.0.0.1:6380/0" }
if ENV["SYSTEM"] == "sentinel"
  address = { url: "redis://mymaster/0", role: :master, sentinels: (1..3).map { |n| { host: "10.0.0.#{n}", port: 26379 } } }
end
Sidekiq.redis = address.merge(password: "change-me")

def note(kind, line) = File.write("sidekiq.#{kind}", "#{line}\n", mode: "a")

class Job
  include Sidekiq::Worker

  def perform(job) = note("done", job)
end

until Sidekiq.server? || File.exist?("enough")
  job = "#{File.read("phase").strip} #{Time.now.to_f}"
  begin
    Job.perform_async(job)
    note("accepted", job)
  rescue StandardError => error
    note("refused", "#{job} #{error.inspect}")
  end
  sleep 0.2
end
