const app = require("express")();
let count = 0;
app.post("/", (request, response) => response.send(String(++count)));
app.get("/", (request, response) => response.send(String(count)));
app.listen(8080);
