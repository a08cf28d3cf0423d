import { ArrowRight, Server } from "lucide-preact";
import type { Container, Host, Operation, Status } from "../../api";
import { count } from "../../format";
import { Badge, Panel, toneOf } from "../../kit";
import { href } from "../../router";
import { Gauges, HostState } from "../hosts/shared";

export function Hosts({ status }: { status: Status }) {
  const hosts = status.hosts ?? [];
  const containers = status.containers ?? [];
  const migrations = (status.operations ?? []).filter(({ kind }) => kind === "migrate");
  const limit = hosts.length > 8 ? 12 : 24;
  return (
    <Panel title="Hosts" actions={<a href={href("hosts")}>Manage</a>} flush>
      <ul class="list">
        {hosts.map((host) => (
          <li key={host.name} class="host-summary">
            <Heading host={host} />
            {!host.witness && <Capacity host={host} />}
            {!host.witness && <Chips {...{ host, containers, migrations, limit }} />}
          </li>
        ))}
      </ul>
    </Panel>
  );
}

function Heading({ host }: { host: Host }) {
  return (
    <div class="row">
      <Server class="muted" aria-hidden />
      <h3>
        <a href={href("hosts", host.name)}>{host.name}</a>
      </h3>
      <span class="muted hide-phone">{host.address.replace(/:\d+$/, "")}</span>
      {host.leader && <Badge>leader</Badge>}
      {host.witness && <Badge>witness</Badge>}
      <span class="grow" />
      <HostState host={host} />
    </div>
  );
}

function Capacity({ host }: { host: Host }) {
  return (
    <div class="host-capacity">
      {(["cpus", "ram", "disk"] as const).map((resource) => (
        <Gauges key={resource} brief host={host} resource={resource} />
      ))}
    </div>
  );
}

/** The containers of a host, and those that are migrating to it. */
function Chips(props: { host: Host; containers: Container[]; migrations: Operation[]; limit: number }) {
  const { host, containers, migrations, limit } = props;
  const arriving = new Set(migrations.filter(({ to }) => to === host.name).map(({ container }) => container));
  const all = containers.filter((c) => c.host === host.name || arriving.has(c.id));
  // On a full host, the containers in an unusual state must not be among the hidden ones.
  const isUsual = (c: Container) => Number(["running", "sleeping", "stopped"].includes(c.state));
  const shown = all.length > limit ? all.sort((a, b) => isUsual(a) - isUsual(b)).slice(0, limit) : all;
  if (all.length === 0) return <small>No containers</small>;
  return (
    <ul class="chips" aria-label={`Containers on ${host.name}`}>
      {shown.map((c) => {
        const incoming = c.host !== host.name;
        const label = `${c.name}, ${incoming ? `arriving from ${c.host}` : c.state}`;
        return (
          <li key={c.id}>
            <a
              class={`chip ${toneOf(c.state)} ${incoming ? "incoming" : ""}`}
              href={href("containers", c.id)}
              aria-label={label}
              title={`${label}, project ${c.project}`}
            >
              {incoming ? <ArrowRight aria-hidden /> : <span class={`dot ${toneOf(c.state)}`} />}
              <span class="truncate">{c.name}</span>
            </a>
          </li>
        );
      })}
      {all.length > limit && (
        <li>
          <a class="chip more" href={`${href("containers")}?host=${encodeURIComponent(host.name)}`}>
            All {count(host.containers, "container")}
          </a>
        </li>
      )}
    </ul>
  );
}
