from flask import Flask, request

app = Flask(__name__)


@app.route("/", methods=["GET", "POST"])
def count():
    with open("count", "ab") as file:
        if request.method == "POST":
            file.write(b".")
        return str(file.tell())
