# An application on Sidekiq. ../groups starts and explains it.   ruby sidekiq_jobs.rb worker|producer
ENV["REDIS_URL"] = "redis://127.0.0.1:#{ENV.fetch("JOBS_PORT")}/#{ENV.fetch("JOBS_DB")}"
exec("sidekiq", "--require", __FILE__, "--concurrency", "2") if ARGV == ["worker"]
require "sidekiq"

class Work
  include Sidekiq::Worker

  def perform(number)
    sleep 0.05 while File.exist?("hold")
    File.write("done", "#{number}\n", mode: "a")
  end
end

if ARGV == ["producer"]
  count = 0
  until IO.select([$stdin], nil, nil, 0.5)
    begin
      Work.perform_async(count)
      count += 1
    rescue StandardError => error
      warn error.inspect
    end
  end
  puts count
end
