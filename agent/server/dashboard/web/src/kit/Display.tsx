import { Copy } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { ago, dateTime, none } from "../format";
import { Button } from "./Button";
import { toast } from "./Toast";

export type Tone = "good" | "warn" | "bad" | "info" | "neutral";

const statesByTone: Record<string, string[]> = {
  good: ["running", "active", "done", "ready", "up"],
  info: ["sleeping", "starting", "stopping", "migrating", "destroying", "committed", "waking", "parking", "proposed"],
  warn: ["pending", "unknown", "cordoned", "leaving", "paused", "aborted", "lagging", "unhealthy"],
  bad: ["failed", "fenced", "down"],
};

/** Returns the color of a state of a container, a host or an operation. */
export const toneOf = (state: string) =>
  (Object.keys(statesByTone).find((tone) => statesByTone[tone].includes(state)) ?? "neutral") as Tone;

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

/** A state as a colored dot and its name. */
export function State({ state, tone = toneOf(state) }: { state: string; tone?: Tone }) {
  return (
    <span class="status">
      <span class={`dot ${tone}`} />
      {state}
    </span>
  );
}

export function Labels({ labels }: { labels?: Record<string, string> }) {
  return (
    <span class="labels">
      {Object.entries(labels ?? {}).map(([key, value]) => (
        <Badge key={key}>{value ? `${key}=${value}` : key}</Badge>
      ))}
    </span>
  );
}

interface MeterProps {
  label: string;
  value: number;
  /** 0 means no limit: the bar stays empty. */
  max: number;
  /** The value in words, such as "3 GiB of 8 GiB". */
  text: string;
  /** By default, the color depends on how full the bar is. */
  tone?: Tone;
  /** Leaves out the label, as in a table's cell. */
  compact?: boolean;
}

export function Meter({ label, value, max, text, tone, compact }: MeterProps) {
  const percent = max > 0 ? Math.min(100, (100 * value) / max) : 0;
  tone ??= percent >= 95 ? "bad" : percent >= 85 ? "warn" : "info";
  return (
    <div class={compact ? "meter compact" : "meter"}>
      {!compact && <span class="muted">{label}</span>}
      <span class="meter-text">{text}</span>
      <div class="track" role="meter" aria-label={label} aria-valuenow={Math.round(percent)} aria-valuetext={text}>
        <div class={`fill ${tone}`} style={{ width: `${percent}%` }} />
      </div>
    </div>
  );
}

/** A large number with its label. Put several into an element of the class "stats". */
export function Stat(props: { label: string; value: ComponentChildren; children?: ComponentChildren }) {
  return (
    <div class="stat">
      <span class="muted">{props.label}</span>
      <strong>{props.value}</strong>
      {props.children && <div class="muted">{props.children}</div>}
    </div>
  );
}

/** Names and their values. It leaves out an entry whose value is empty or false. */
export function Facts({ items }: { items: Record<string, ComponentChildren> }) {
  const entries = Object.entries(items).filter(([, value]) => value != null && value !== "" && value !== false);
  return (
    <dl class="facts">
      {entries.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A time relative to now, with the exact time as its tooltip. */
export function Time({ value }: { value?: string }) {
  if (!value) return <>{none}</>;
  return (
    <time dateTime={value} title={dateTime(value)}>
      {ago(value)}
    </time>
  );
}

/** A command or a secret, with a button that copies it. */
export function CopyText({ text }: { text: string }) {
  const copy = () => navigator.clipboard.writeText(text).then(() => toast("Copied."));
  return (
    <div class="copy-text">
      <code>{text}</code>
      <Button kind="quiet" small icon={Copy} label="Copy" task="Copy the text" onClick={copy} />
    </div>
  );
}
