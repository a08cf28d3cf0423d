import { Box, SearchX } from "lucide-preact";
import { path, useQuery, useStatus, type Container, type Host, type WhatIfReply } from "../../api";
import { bytes, cores, count, duration, sentence } from "../../format";
import {
  Badge,
  Empty,
  Facts,
  Labels,
  Loaded,
  Notice,
  Page,
  Panel,
  State,
  Table,
  Tabs,
  Time,
  useLimit,
} from "../../kit";
import { href, useRoute } from "../../router";
import { HostUsage } from "../containers/Usage";
import { describeShortage } from "../overview/problems";
import { conditionOf, Gauges, HostActions, HostLink, HostState, roleOf } from "./shared";

export function HostPage({ name }: { name: string }) {
  const query = useStatus();
  const whatIf = useRoute().segments[2] === "whatif";
  const host = query.data?.hosts?.find((h) => h.name === name);
  const tabs = [
    { title: "Summary", href: href("hosts", name), current: !whatIf },
    { title: "What if it dies?", href: href("hosts", name, "whatif"), current: whatIf },
  ];
  return (
    <Page
      title={name}
      parent={{ title: "Hosts", href: href("hosts") }}
      badge={host && <HostState host={host} />}
      actions={host && <HostActions host={host} />}
    >
      <Loaded query={query}>
        {({ containers }) =>
          host ? (
            <>
              <Tabs label="Host" tabs={tabs} />
              {whatIf ? <WhatIf name={name} /> : <Summary host={host} containers={containers ?? []} />}
            </>
          ) : (
            <Empty icon={SearchX} title={`The cluster has no host named ${name}`} />
          )
        }
      </Loaded>
    </Page>
  );
}

function Summary({ host, containers }: { host: Host; containers: Container[] }) {
  const { name, pressure } = host;
  const capacity = { milli_cpu: 0, ...host.capacity };
  const standbys = containers.filter((c) => c.ha?.standby === name);
  const [rows, more] = useLimit([...containers.filter((c) => c.host === name), ...standbys], 50);
  const condition = conditionOf(host);
  return (
    <>
      {condition === "down" && <Notice tone="bad">{name} does not answer. Check its power, network and agent.</Notice>}
      {condition === "unhealthy" && (
        <Notice tone="warn">
          {name} is unhealthy: {host.unhealthy}
        </Notice>
      )}
      {host.shortages?.map((shortage) => (
        <Notice key={shortage.resource} tone="warn">
          {name} {describeShortage(shortage)}.
        </Notice>
      ))}
      {host.state === "cordoned" && <Notice>{name} is cordoned, so it accepts no new containers.</Notice>}
      <div class="columns">
        {!host.witness && (
          <Panel title="Capacity">
            {(["ram", "cpus", "disk"] as const).map((resource) => (
              <Gauges key={resource} host={host} resource={resource} />
            ))}
            {host.by_demand ? (
              <small>
                Containers reserve their demand. Their limits add up to {bytes(host.by_demand.limits.ram)} of memory and{" "}
                {cores(host.by_demand.limits.milli_cpu)} CPUs.
              </small>
            ) : (
              host.offered_cpu > capacity.milli_cpu && (
                <small>
                  With overcommit, {count(capacity.milli_cpu / 1000, "core")} count as {cores(host.offered_cpu)} CPUs.
                </small>
              )
            )}
          </Panel>
        )}
        <Panel title="Details">
          <Facts
            items={{
              Role: roleOf(host),
              Address: <code>{host.address}</code>,
              Capacity:
                !host.witness &&
                `${count(capacity.milli_cpu / 1000, "core")}, ${bytes(capacity.ram)} memory, ` +
                  `${bytes(capacity.disk)} disk`,
              Pressure:
                pressure &&
                `CPU ${pressure.cpu.toFixed(0)}%, memory ${pressure.ram.toFixed(0)}%, I/O ${pressure.io.toFixed(0)}%`,
              Labels: Object.keys(host.labels ?? {}).length > 0 && <Labels labels={host.labels} />,
              "Power method": host.power?.method,
              Orphans: host.orphans,
              Note: host.detail,
              "Network fault": host.network_fault?.reason,
              Version: host.version && `${host.version}, feature level ${host.level}`,
              Joined: <Time value={host.joined} />,
            }}
          />
        </Panel>
      </div>
      {!host.witness && <HostUsage host={host} />}
      <Panel title="Containers and standbys" flush>
        <Table
          label="Containers and standbys"
          rows={rows}
          rowKey={(c) => c.id}
          empty={<Empty icon={Box} title="No containers on this host" />}
          columns={[
            { title: "Name", cell: (c) => <a href={href("containers", c.id)}>{c.name}</a> },
            { title: "State", cell: (c) => <State state={c.host === name ? c.state : "standby"} /> },
            { title: "Project", hide: "phone", cell: (c) => c.project },
            { title: "Address", hide: "phone", cell: (c) => <code>{c.addresses?.[0]?.split("/")[0]}</code> },
            { title: "Memory", align: "right", cell: (c) => (c.ram ? bytes(c.ram) : "no limit") },
            { title: "CPUs", align: "right", cell: (c) => c.cpus || "no limit" },
          ]}
        />
        {more}
      </Panel>
    </>
  );
}

function WhatIf({ name }: { name: string }) {
  const query = useQuery<WhatIfReply>(path`/v1/hosts/${name}/whatif`);
  const { outcomes, homes, unplaced } = query.data ?? {};
  const [rows, more] = useLimit(outcomes ?? [], 50);
  const tones: Record<string, "good" | "warn"> = { "fails over": "good", "loses its standby": "warn" };
  const summary = ["fails over", "stays down", "is fenced", "loses its standby"].map(
    (what) => [what, outcomes?.filter((o) => o.what === what).length ?? 0] as const,
  );
  const room = (id: number) => {
    const home = homes?.find((move) => move.container === id);
    return home
      ? ` ${home.to} has capacity to create it again.`
      : unplaced?.some((u) => u.container === id)
        ? " No other host has capacity for it."
        : "";
  };
  return (
    <Loaded query={query}>
      {({ quorum, short }) => (
        <>
          <Notice tone={quorum ? "good" : "bad"}>
            {quorum
              ? `The cluster would keep its quorum without ${name}.`
              : `The cluster would lose its quorum without ${name}. ` +
                `It would accept no changes, and nothing would fail over.`}
          </Notice>
          {short?.map((text) => (
            <Notice key={text} tone="warn">
              {text}.
            </Notice>
          ))}
          <Panel
            title="What would happen to each container"
            flush
            actions={summary.map(
              ([what, n]) =>
                n > 0 && (
                  <Badge tone={tones[what] ?? "bad"}>
                    {what}: {n}
                  </Badge>
                ),
            )}
          >
            <Table
              label="Outcomes"
              stacked
              rows={rows}
              rowKey={(o) => o.container}
              empty={<Empty icon={Box} title="No container would be affected" />}
              columns={[
                { title: "Container", cell: (o) => <a href={href("containers", o.container)}>{o.name}</a> },
                { title: "Outcome", cell: (o) => <State state={o.what} tone={tones[o.what] ?? "bad"} /> },
                { title: "Runs on", cell: (o) => <HostLink name={o.host} /> },
                { title: "Lost writes", cell: (o) => duration(o.lost_ms) },
                {
                  title: "Reason",
                  wrap: true,
                  cell: (o) => o.why && sentence(o.why) + "." + (o.what === "stays down" ? room(o.container) : ""),
                },
              ]}
            />
            {more}
          </Panel>
        </>
      )}
    </Loaded>
  );
}
