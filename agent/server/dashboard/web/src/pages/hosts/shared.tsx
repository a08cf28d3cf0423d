import { api, path, useAccess, useQuery, type Host, type Settings } from "../../api";
import { bytes, cores } from "../../format";
import { Button, Meter, State, toast } from "../../kit";
import { href, navigate } from "../../router";

/** Returns the function that says what a host offers to containers, including overcommit, in bytes and cores. */
export function useOffer() {
  const policy = useQuery<Settings>("/v1/settings").data?.policy;
  return ({ name, capacity, reserve, offered_cpu }: Host) => ({
    name,
    ram: ((capacity.ram! - (reserve?.ram ?? 0)) * (policy?.ram_percent || 100)) / 100,
    disk: ((capacity.disk! - (reserve?.disk ?? 0)) * (policy?.disk_percent || 100)) / 100,
    cpus: offered_cpu / 1000,
  });
}

/** The state of a host, unless a fault matters more. */
export function conditionOf(host: Host): string {
  if (["parking", "parked", "waking"].includes(host.state)) return host.state;
  return !host.alive ? "down" : !host.healthy ? "unhealthy" : host.state;
}

export const HostState = ({ host }: { host: Host }) => <State state={conditionOf(host)} />;

export const HostLink = ({ name }: { name?: string }) => (name ? <a href={href("hosts", name)}>{name}</a> : <>–</>);

export const roleOf = (host: Host) =>
  [host.leader ? "leader" : host.voter ? "voter" : "non-voter", host.witness && "witness"].filter(Boolean).join(", ");

interface ReservationProps {
  host: Host;
  offer: Record<ReservationProps["resource"], number>;
  resource: "ram" | "cpus" | "disk";
  compact?: boolean;
}

export function Reservation({ host, offer, resource, compact }: ReservationProps) {
  const value = resource === "cpus" ? host.reserved.milli_cpu! / 1000 : host.reserved[resource]!;
  const format = resource === "cpus" ? (n: number) => cores(n * 1000) : bytes;
  const label = { ram: "Memory", cpus: "CPUs", disk: "Disk" }[resource] + " reserved";
  const text = `${format(value)} of ${format(offer[resource])}`;
  return <Meter compact={compact} label={label} value={value} max={offer[resource]} text={text} />;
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
