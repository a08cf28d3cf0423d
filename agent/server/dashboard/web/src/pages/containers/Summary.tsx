import { path, useAccess, useQuery, type Container, type Disk } from "../../api";
import { bytes, cores, count, dateTime, duration, sentence, shortDuration } from "../../format";
import { Facts, Labels, Meter, Panel, State, Time, ToneIcon, type Tone } from "../../kit";
import { href } from "../../router";
import { Blockers } from "./Migrate";
import { MigrationResult } from "./Migration";
import { describeMounts } from "./Mounts";
import { isRunning, portsOf } from "./state";
import { Usage } from "./Usage";

interface Props {
  container: Container;
}

export function Summary({ container }: Props) {
  const { cluster } = useAccess();
  return (
    <div class="with-aside">
      <div class="stack">
        <Usage container={container} />
        {cluster && container.host && (
          <div class="columns">
            <Placement container={container} />
            <Mobility container={container} />
          </div>
        )}
      </div>
      <div class="stack">
        <Details container={container} />
        {(!!container.sleep_after || container.sleep) && <Sleep container={container} />}
        {!!container.ha?.rpo_ms && <Standby container={container} />}
      </div>
    </div>
  );
}

const lines = (items?: string[] | null) => !!items?.length && <span class="lines">{items.join("\n")}</span>;

function Details({ container: c }: Props) {
  const { cluster } = useAccess();
  const disk = useQuery<Disk[]>(c.has_layer ? path`/v1/disk?ct=${c.id}` : null, {
    every: 60_000,
    timerOnly: true,
  }).data?.find((d) => !d.unknown);
  const diskLimit = c.disk ? bytes(c.disk) : "no limit";
  return (
    <Panel title="Details">
      <Facts
        items={{
          ID: c.id,
          Project: c.project,
          Host: cluster && c.host && <a href={href("hosts", c.host)}>{c.host}</a>,
          Template: c.template,
          "Storage pool": c.storage,
          Hostname: c.hostname || c.name,
          Network: c.network,
          Addresses: lines([...(c.addresses ?? []), ...(c.nic ?? []).flatMap((nic) => nic.addresses ?? [])]),
          "Network fault": c.network_fault && (
            <div class="with-icon">
              <ToneIcon tone="bad" />
              <div>
                {c.network_fault}.{" "}
                {c.network_fault_of_host
                  ? "An administrator must repair the host, or migrate the container."
                  : "Restart the container to configure its network again."}
              </div>
            </div>
          ),
          "Published ports": lines(portsOf(c)),
          CPUs: c.cpus || "no limit",
          Memory: c.ram ? bytes(c.ram) : "no limit",
          Demand:
            c.counted_demand &&
            `${cores(c.counted_demand.milli_cpu)} CPUs and ${bytes(c.counted_demand.ram)}` +
              (c.demand ? ", reserved instead of the limits" : ""),
          Disk:
            disk && c.disk ? (
              <Meter
                compact
                label="Disk"
                value={disk.layer}
                max={c.disk}
                text={`${bytes(disk.layer)} of ${diskLimit}`}
              />
            ) : (
              diskLimit
            ),
          Mounts: lines(describeMounts(c)),
          Features: c.feature?.join(", "),
          Labels: Object.keys(c.labels ?? {}).length > 0 && <Labels labels={c.labels} />,
          Restarts: c.restarted || undefined,
          "Last backup": c.backup?.time && <Time value={c.backup.time} />,
          Created: dateTime(c.created),
        }}
      />
    </Panel>
  );
}

function Sleep({ container: { sleep, sleep_after, wake_every, wake_on, awake } }: Props) {
  const last = sleep?.last_wake;
  return (
    <Panel title="Sleep">
      <Facts
        items={{
          Sleeps: sleep_after ? `after ${shortDuration(sleep_after)} without activity` : "only on request",
          "Wakes every": wake_every && shortDuration(wake_every),
          "Wakes on": wake_on?.join(", ") ?? "all listening ports",
          "Fell asleep": sleep?.since && <Time value={sleep.since} />,
          "Awake because": awake,
          "Waits for memory": sleep?.wanted_by && `to wake for ${sleep.wanted_by}`,
          "Last wake": last && `${duration(last.ms)}, for ${last.cause}`,
          Wakes: sleep?.wakes,
        }}
      />
    </Panel>
  );
}

function Standby({ container }: Props) {
  const { standby, ready, lagging, lag_ms, rpo_ms, error, warning, old_copy } = container.ha!;
  const state = !ready ? <State state="not ready" tone="warn" /> : <State state={lagging ? "lagging" : "ready"} />;
  return (
    <Panel title="High availability">
      <Facts
        items={{
          Standby: state,
          "On host": useAccess().cluster && standby,
          Lag: ready && `${duration(lag_ms ?? 0)}, with an RPO of ${duration(rpo_ms)}`,
          Problem: error || warning,
          "Old copy": old_copy,
        }}
      />
    </Panel>
  );
}

function Placement({ container: c }: Props) {
  const rules = (c.constraint ?? []).map(({ key, op, values }) => `${key} ${op} ${values?.join(",") ?? ""}`);
  const moves = (c.history ?? []).filter(({ what }) => ["placed", "moved", "failed-over"].includes(what));
  const last = moves.at(-1);
  const verb = last?.what === "failed-over" ? "failed over" : "was migrated";
  return (
    <Panel title={`Why it is on ${c.host}`}>
      {last?.from ? (
        <p>
          It {verb} here <Time value={last.at} /> from {last.from}
          {last.why ? `: ${last.why}` : last.what === "moved" && ", on request"}.
        </p>
      ) : (
        <p>{last?.why ?? c.placement ?? "No reason was recorded"}.</p>
      )}
      {(last?.from || c.pin || c.group || c.stay || rules.length > 0) && (
        <Facts
          items={{
            "First placed": last?.from && c.placement,
            "Pinned to": c.pin,
            Constraints: lines(rules),
            Group: c.group,
            Stay: c.stay && "It is not migrated automatically.",
          }}
        />
      )}
    </Panel>
  );
}

/** Says whether the container can migrate, from the last check that its host has stored. */
function verdict(c: Container): [Tone, string] {
  const blockers = (c.preflight?.blockers?.length ?? 0) + (c.preflight?.more ?? 0);
  if (c.pin) return ["warn", `it cannot migrate, because it is pinned to ${c.pin}`];
  if (c.bind?.some((mount) => !mount.shared)) return ["warn", "it cannot migrate, because it mounts a host directory"];
  if (c.state === "unknown") return ["warn", "it cannot migrate while its host is unreachable"];
  if (c.state === "sleeping") return ["good", "it migrates with its saved memory, and does not wake for that"];
  if (!isRunning(c)) return ["info", "it is not running, so a migration only copies its files"];
  if (!c.preflight) return ["neutral", "its host has not checked yet whether it can migrate live"];
  if (blockers > 0) return ["warn", `it cannot migrate live: the last check found ${count(blockers, "blocker")}`];
  return ["good", "it can migrate live: the last check found no blockers"];
}

function Mobility({ container }: Props) {
  const [tone, text] = verdict(container);
  const blockers = container.preflight?.blockers ?? [];
  return (
    <Panel title="Migration">
      <div class="with-icon">
        <ToneIcon tone={tone} />
        <div>
          {sentence(text)}.{blockers.length > 0 && <Blockers blockers={blockers} />}
        </div>
      </div>
      {container.last_move && (
        <MigrationResult result={container.last_move}>
          <h3>Last migration</h3>
        </MigrationResult>
      )}
    </Panel>
  );
}
