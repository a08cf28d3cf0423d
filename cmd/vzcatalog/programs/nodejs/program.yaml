title: Node.js with Express
packages: [nodejs, node-express]
units: [app]
state: memory
