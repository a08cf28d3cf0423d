title: Mosquitto
packages: [mosquitto]
client_packages: [python3-paho-mqtt]
units: [mosquitto]
state: memory
