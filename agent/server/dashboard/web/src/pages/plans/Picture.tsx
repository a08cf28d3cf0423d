import { useState } from "preact/hooks";
import { useQuery, type Host, type Settings, type Status } from "../../api";
import { bytes, cores, count, percent } from "../../format";
import { Badge, Checkbox, Panel, Segmented, toneOf } from "../../kit";
import { href } from "../../router";
import { gaugesOf, sizeOf } from "../hosts/gauges";
import { conditionOf } from "../hosts/shared";
import { picture, ribbons, scale, share, type Block, type Plan, type Resource, type Ribbon, type Row } from "./model";

/** With more hosts than this, the rows are lower, and those that the plan does not change can be hidden. */
const manyHosts = 10;

interface PictureProps {
  plan: Plan;
  cluster: Status;
  started: boolean;
  ended: boolean;
}

/** Draws each host before and after a plan, with the migrations between the two columns. */
export function Picture({ plan, cluster, started, ended }: PictureProps) {
  const [resource, setResource] = useState<Resource>("ram");
  const [showAll, setShowAll] = useState(false);
  const [selected, select] = useState<string>();
  const policy = useQuery<Settings>("/v1/settings").data?.policy;
  const offer = (h: Host) => ({ name: h.name, ram: gaugesOf(h).ram.offer, cpus: gaugesOf(h).cpus.offer });
  const guests = (cluster.containers ?? []).map((c) => ({ ...c, ...sizeOf(c, policy) }));
  const hosts = new Map(cluster.hosts?.filter((h) => !h.witness).map((h) => [h.name, h]));
  const sorted = [...hosts.values()].sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
  const { rows: all, flows } = picture(sorted.map(offer), guests, plan, resource);
  const changed = all.filter((row) => row.changed);
  const hidable = all.length > manyHosts && changed.length > 0 ? all.length - changed.length : 0;
  const rows = hidable && !showAll ? changed : all;
  const end = scale(rows);
  const format = (n: number) => (resource === "ram" ? bytes(n) : `${cores(n * 1000)} CPUs`);
  const blocks = rows.flatMap((row) => row.before.blocks);

  const touches = ({ from, to }: { from: string; to: string }) => from === selected || to === selected;
  const highlight = rows.some((row) => row.changed && row.host === selected);
  const faded = (move: { from: string; to: string }) => highlight && move.from !== move.to && !touches(move);
  const look = (b: Block, side: "before" | "after") => {
    if (b.from === b.to) return b.state;
    if (side === "before")
      return b.state === "done" ? "leaves absent" : b.state === "running" ? "leaves busy" : "leaves";
    return b.state === "running" ? "arrives busy" : started && b.state === "planned" ? "arrives absent" : "arrives";
  };
  const bar = (row: Row, side: "before" | "after") => {
    const { blocks, reserved, containers } = row[side];
    const text = `${format(reserved)} of ${format(row.offer)}`;
    return (
      <div class={`picture-side ${side}`} role="cell">
        <div class="bar" role="img" aria-label={`${count(containers, "container")}, ${text} reserved`}>
          {blocks.length === 0 && <small>empty</small>}
          {blocks.map((b) => (
            <span
              key={`${b.id}/${b.standby}`}
              class={`block ${look(b, side)}${b.standby ? " standby" : ""}${faded(b) ? " faded" : ""}`}
              style={{ width: `${(100 * b.size) / (row.offer * end || 1)}%` }}
              title={
                `${b.standby ? "standby of " : ""}${b.name}, ${b.size ? format(b.size) : "no limit"}` +
                (b.from === b.to ? "" : `: ${b.from} → ${b.to || "removed"}`)
              }
              data-name={b.name}
            />
          ))}
        </div>
        <span class="load" title={text}>
          <strong>{percent(share(row, row[side]))}</strong>
          <small>{count(containers, "container")}</small>
        </span>
      </div>
    );
  };

  const options = [
    { value: "ram", label: "Memory" },
    { value: "cpus", label: "CPU" },
  ] as const;
  return (
    <Panel
      title="Before and after"
      flush
      actions={
        <>
          {hidable > 0 && (
            <Checkbox label={`Show ${count(hidable, "unchanged host")}`} value={showAll} onChange={setShowAll} />
          )}
          <Segmented label="Resource" value={resource} onChange={setResource} options={options} />
        </>
      }
    >
      <div class={rows.length > manyHosts ? "picture dense" : "picture"} onPointerLeave={() => select(undefined)}>
        <div role="table" aria-label="Hosts before and after the plan">
          <div class="picture-row head" role="row">
            <span role="columnheader">Host</span>
            <span role="columnheader">Before</span>
            <span role="columnheader" class="after">
              After
            </span>
          </div>
          {rows.map((row) => (
            <div
              key={row.host}
              class="picture-row"
              role="row"
              onPointerEnter={() => select(row.host)}
              onFocusIn={() => select(row.host)}
              onFocusOut={() => select(undefined)}
            >
              <HostCell row={row} host={hosts.get(row.host)!} />
              {bar(row, "before")}
              {bar(row, "after")}
            </div>
          ))}
        </div>
        <svg class="ribbons" viewBox={`0 0 100 ${rows.length}`} preserveAspectRatio="none" aria-hidden>
          <linearGradient id="ribbon" gradientUnits="userSpaceOnUse" x1="0" x2="100">
            <stop class="leaves" offset="0.1" />
            <stop class="arrives" offset="0.9" />
          </linearGradient>
          {ribbons(
            rows.map((row) => row.host),
            flows,
          ).map((r) => (
            <path
              key={`${r.from}/${r.to}`}
              class={faded(r) ? "faded" : r.state === "running" ? "busy" : highlight ? "selected" : undefined}
              fill="url(#ribbon)"
              stroke="url(#ribbon)"
              d={outline(r)}
            />
          ))}
        </svg>
      </div>
      <div class="picture-legend row">
        <Key look="stays" text="Stays" />
        <Key look="leaves" text="Leaves" />
        <Key look="arrives" text="Arrives" />
        {started && !ended && <Key look="arrives absent" text="Has not arrived yet" />}
        {blocks.some((b) => b.state === "blocked") && (
          <Key look="blocked" text={started ? "Not migrated" : "Cannot move"} />
        )}
        {blocks.some((b) => b.standby) && <Key look="stays standby" text="Standby" />}
        <small class="grow">
          A block is a container's reservation. A full bar is {percent(end)} of its host.
          {ended && " Containers that the plan did not move are drawn where they are now."}
        </small>
      </div>
    </Panel>
  );
}

function HostCell({ row, host }: { row: Row; host: Host }) {
  const change = row.after.containers - row.before.containers;
  const condition = conditionOf(host);
  return (
    <div class="picture-host" role="rowheader">
      <a class="truncate" href={href("hosts", row.host)}>
        {row.host}
      </a>
      {change !== 0 && <Badge tone={change > 0 ? "info" : "warn"}>{change > 0 ? `+${change}` : `−${-change}`}</Badge>}
      {condition !== "active" && <small class={`toned ${toneOf(condition)}`}>{condition}</small>}
    </div>
  );
}

function Key({ look, text }: { look: string; text: string }) {
  return (
    <small class="status">
      <span class={`block ${look}`} />
      {text}
    </small>
  );
}

const outline = ({ start: a, end: b, width: w }: Ribbon) =>
  `M0 ${a}C50 ${a} 50 ${b} 100 ${b}v${w}C50 ${b + w} 50 ${a + w} 0 ${a + w}z`;
