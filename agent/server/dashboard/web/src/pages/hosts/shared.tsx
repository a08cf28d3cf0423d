import { api, path, useAccess, type Host } from "../../api";
import { bytesOf, cores, percent } from "../../format";
import { Button, Meter, State, toast } from "../../kit";
import { href, navigate } from "../../router";
import { gaugesOf, type Resource } from "./gauges";

/** The state of a host, unless a fault matters more. */
export function conditionOf(host: Host): string {
  if (["parking", "parked", "waking"].includes(host.state)) return host.state;
  return !host.alive ? "down" : !host.healthy ? "unhealthy" : host.state;
}

export const HostState = ({ host }: { host: Host }) => <State state={conditionOf(host)} />;

export const HostLink = ({ name }: { name?: string }) => (name ? <a href={href("hosts", name)}>{name}</a> : <>–</>);

export const roleOf = (host: Host) =>
  [host.leader ? "leader" : host.voter ? "voter" : "non-voter", host.witness && "witness"].filter(Boolean).join(", ");

interface GaugesProps {
  host: Host;
  resource: Resource;
  /** Leaves out the name of the resource, as in a table's cell. */
  compact?: boolean;
  /** Gives percentages instead of amounts. */
  brief?: boolean;
}

/** What the containers of a host use of one resource, and what they reserve. */
export function Gauges({ host, resource, compact, brief }: GaugesProps) {
  const { used, usable, reserved, offer } = gaugesOf(host)[resource];
  const name = { ram: "Memory", cpus: "CPUs", disk: "Disk" }[resource];
  const format = resource === "cpus" ? (a: number, b: number) => `${cores(a * 1000)} / ${cores(b * 1000)}` : bytesOf;
  const meter = (what: string, value: number, max: number, tone?: "neutral") => {
    const amount = brief ? percent(value / max) : format(value, max);
    const text = max > 0 ? amount + (compact ? ` ${what}` : "") : "not measured";
    return <Meter label={`${name} ${what}`} {...{ compact, value, max, text, tone }} />;
  };
  return (
    <div class="gauges">
      {meter("used", used, usable)}
      {meter("reserved", reserved, offer, "neutral")}
    </div>
  );
}

export function HostActions({ host: { name, state, witness }, small }: { host: Host; small?: boolean }) {
  if (!useAccess().operate || witness || !["active", "cordoned"].includes(state)) return null;
  const active = state === "active";
  const verb = active ? "Cordon" : "Uncordon";
  const toggle = async () => {
    await api.put(path`/v1/hosts/${name}/state`, { state: active ? "cordoned" : "active" });
    toast(active ? `${name} accepts no new containers.` : `${name} accepts containers again.`);
  };
  return (
    <>
      <Button small={small} label={`${verb} ${name}`} onClick={toggle}>
        {verb}
      </Button>
      <Button
        small={small}
        label={`Drain ${name}`}
        onClick={() => navigate(href("plans", "drain") + path`?host=${name}`)}
      >
        Drain…
      </Button>
    </>
  );
}
