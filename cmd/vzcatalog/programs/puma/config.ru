require "sinatra/base"

class App < Sinatra::Base
  post("/") do
    File.write("count", ".", mode: "a")
    File.size("count").to_s
  end
  get("/") { (File.size?("count") || 0).to_s }
end

run App
