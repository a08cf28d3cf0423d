title: Puma with Sinatra
packages: [puma, ruby-sinatra]
units: [app]
state: disk
