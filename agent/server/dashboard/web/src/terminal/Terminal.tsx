import "@xterm/xterm/css/xterm.css";
import "./styles";
import "./terminal.css";
import { FitAddon } from "@xterm/addon-fit";
import { Terminal as XTerm } from "@xterm/xterm";
import { SquareTerminal } from "lucide-preact";
import { useEffect, useRef, useState } from "preact/hooks";
import type { Container } from "../api";
import { Button, Checkbox, Empty, Panel, State } from "../kit";
import { isUp } from "../pages/containers/state";
import { Session, type SessionState } from "./session";

interface Props {
  container: Container;
  visible: boolean;
}

const tones = { connecting: "neutral", connected: "good", reconnecting: "warn", ended: "neutral" } as const;
const maxBacklog = 8 << 20;
const encoder = new TextEncoder();

export function Terminal({ container, visible }: Props) {
  const [shell, setShell] = useState(0);
  const started = useRef(false);
  started.current ||= isUp(container) && visible;
  if (started.current) return <Shell key={shell} {...{ container, visible }} onNew={() => setShell(shell + 1)} />;
  return (
    <Panel>
      <Empty icon={SquareTerminal} title="The container is not running">
        Start it to open a terminal.
      </Empty>
    </Panel>
  );
}

/** Reports whether the terminal gets a key. The browser gets the keys that leave the terminal, copy and paste. */
function takesKey(xterm: XTerm, { key, shiftKey, ctrlKey }: KeyboardEvent): boolean {
  const copies = ctrlKey && key === "c" && xterm.hasSelection();
  return !(shiftKey && key === "Tab") && !copies && !(ctrlKey && key === "V");
}

/** Returns a function that shows output. A browser cannot slow a WebSocket down, so it skips what is far ahead. */
function outputTo(xterm: XTerm): (data: Uint8Array) => void {
  let backlog = 0;
  let skipping = false;
  return (data) => {
    if (backlog > maxBacklog) {
      if (!skipping) xterm.write("\r\n[Output was skipped, because it arrived faster than the terminal shows it.]\r\n");
      skipping = true;
      return;
    }
    skipping = false;
    backlog += data.length;
    xterm.write(data, () => (backlog -= data.length));
  };
}

function Shell({ container, visible, onNew }: Props & { onNew: () => void }) {
  const element = useRef<HTMLDivElement>(null);
  const terminal = useRef<XTerm>();
  const [state, setState] = useState<SessionState>({ name: "connecting" });
  const [screenReader, setScreenReader] = useState(false);

  useEffect(() => {
    const target = element.current!;
    const { fontFamily, color, backgroundColor } = getComputedStyle(target);
    const theme = { foreground: color, background: backgroundColor };
    const xterm = (terminal.current = new XTerm({
      fontFamily,
      fontSize: 13,
      scrollback: 5000,
      minimumContrastRatio: 4.5,
      theme,
    }));
    const fit = new FitAddon();
    xterm.loadAddon(fit);
    xterm.open(target);
    fit.fit();
    const session = new Session(container.id, xterm.rows, xterm.cols, { onOutput: outputTo(xterm), onState: setState });
    xterm.attachCustomKeyEventHandler((event) => takesKey(xterm, event));
    xterm.onData((text) => session.write(encoder.encode(text)));
    xterm.onBinary((text) => session.write(Uint8Array.from(text, (character) => character.charCodeAt(0))));
    xterm.onResize(({ rows, cols }) => session.resize(rows, cols));
    target.addEventListener("copy", () => setTimeout(() => xterm.clearSelection())); // the next Ctrl+C interrupts
    const observer = new ResizeObserver(() => target.clientWidth > 0 && fit.fit());
    observer.observe(target);
    return () => {
      observer.disconnect();
      session.close();
      xterm.dispose();
    };
  }, []);
  useEffect(() => {
    // The headers above the terminal wrap in a narrow window.
    const target = element.current!;
    const measure = () => target.style.setProperty("--top", `${target.getBoundingClientRect().top + scrollY}px`);
    measure();
    addEventListener("resize", measure);
    return () => removeEventListener("resize", measure);
  }, [visible]);
  useEffect(() => void (visible && terminal.current!.focus()), [visible]);
  useEffect(() => void (terminal.current!.options.screenReaderMode = screenReader), [screenReader]);

  return (
    <section class="panel" aria-label="Terminal">
      <header>
        <div class="row" role="status">
          <State state={state.name} tone={tones[state.name]} />
          <span class="muted">{state.name === "ended" ? state.why : `root in ${container.name}`}</span>
        </div>
        <div class="row terminal-tools">
          <small class="hide-phone">Shift+Tab leaves the terminal</small>
          <Checkbox label="Screen reader" value={screenReader} onChange={setScreenReader} />
          {state.name === "ended" && (
            <Button small kind="primary" disabled={!isUp(container)} onClick={onNew}>
              New shell
            </Button>
          )}
        </div>
      </header>
      <div class="terminal-frame">
        <div ref={element} class="terminal-screen" />
      </div>
    </section>
  );
}
