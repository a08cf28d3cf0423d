import "./styles/base.css";
import "./styles/kit.css";
import "./styles/shell.css";
import { render } from "preact";
import { App } from "./shell/App";

render(<App />, document.getElementById("app")!);
