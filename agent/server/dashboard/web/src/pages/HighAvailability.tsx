import { ShieldCheck, ShieldPlus } from "lucide-preact";
import { api, path, useAccess, useQuery, type Container, type Status } from "../api";
import { count, duration, none, percent } from "../format";
import {
  Button,
  confirm,
  Empty,
  FormDialog,
  Loaded,
  Meter,
  Notice,
  openDialog,
  Page,
  Panel,
  SelectField,
} from "../kit";
import { Stat, State, Table, toast, useForm, useLimit, type Tone } from "../kit";
import { href } from "../router";
import { HostLink } from "./hosts/shared";

/** Says in a word whether a container could fail over now. */
function protectionOf({ ha, state }: Container): { state: string; tone: Tone } {
  const { failover, standby, copy_lost, ready, lagging, lag_ms, rpo_ms, warning, copied_bytes, total_bytes } = ha!;
  if (failover?.blocked) return { state: "waits for its host", tone: "bad" };
  if (failover) return { state: "failing over", tone: "info" };
  if (!standby) return { state: "no standby", tone: "bad" };
  if (copy_lost && state === "migrating") return { state: "migrating", tone: "info" };
  if (copy_lost) return { state: "copy lost", tone: "bad" };
  if (!ready)
    return { state: `first sync ${total_bytes ? percent((copied_bytes ?? 0) / total_bytes) : ""}`, tone: "warn" };
  if (warning?.startsWith("unprotected") || lag_ms == null || ha!.stale) return { state: "unprotected", tone: "bad" };
  if (lagging || lag_ms > rpo_ms!) return { state: "lagging", tone: "warn" };
  return warning ? { state: "at risk", tone: "warn" } : { state: "protected", tone: "good" };
}

function Lease({ container: { state, ha } }: { container: Container }) {
  const lease = ha!.lease ?? (state === "unknown" ? "unknown" : undefined);
  return lease ? (
    <State state={lease} tone={lease === "held" ? "good" : state === "stopped" ? "neutral" : "bad"} />
  ) : (
    <>{none}</>
  );
}

export function HighAvailability() {
  const { operate } = useAccess();
  const query = useQuery<Status>("/v1/status", { every: 2000 }); // the lag changes without an event
  const others = query.data?.containers?.filter((c) => !c.ha?.rpo_ms) ?? [];
  const protect = operate && others.length > 0 && (
    <Button kind="primary" icon={ShieldPlus} onClick={() => openDialog(<ProtectDialog containers={others} />)}>
      Protect a container
    </Button>
  );
  return (
    <Page
      title="High availability"
      description="If its host dies, a highly available container boots from a copy of its disks on another host."
      actions={protect}
    >
      <Loaded query={query}>{(status) => <Standbys status={status} />}</Loaded>
    </Page>
  );
}

function Standbys({ status }: { status: Status }) {
  const { operate } = useAccess();
  const safe = (c: Container) => protectionOf(c).tone === "good";
  const all = status.containers?.filter((c) => c.ha?.rpo_ms) ?? [];
  const [rows, more] = useLimit([...all.filter((c) => !safe(c)), ...all.filter(safe)], 100);
  const voters = status.hosts?.filter((h) => h.voter) ?? [];
  const up = voters.filter((h) => h.alive).length;
  const spare = up - Math.floor(voters.length / 2) - 1;
  const lags = all.flatMap((c) => c.ha!.lag_ms ?? []);
  const lag = ({ name, ha }: Container) => {
    const { lag_ms, rpo_ms = 0 } = ha!;
    if (lag_ms == null) return none;
    const text = `${duration(lag_ms)} of ${duration(rpo_ms)}`;
    return (
      <Meter
        compact
        label={`Lag of ${name}`}
        value={lag_ms}
        max={rpo_ms}
        text={text}
        tone={lag_ms > rpo_ms ? "bad" : "good"}
      />
    );
  };
  return (
    <>
      {voters.length < 3 && (
        <Notice tone="warn">
          The cluster has {count(voters.length, "voter")}, so nothing can fail over if a voter dies.{" "}
          <a href={href("hosts")}>Add hosts or a witness</a> until there are three.
        </Notice>
      )}
      <div class="stats">
        <Stat label="Protected" value={`${all.filter(safe).length} of ${all.length}`}>
          {count((status.containers?.length ?? 0) - all.length, "other container")} without high availability
        </Stat>
        <Stat label="Largest lag" value={lags.length ? duration(Math.max(...lags)) : none}>
          A failover loses the writes of this time
        </Stat>
        <Stat label="Voters that are up" value={`${up} of ${voters.length}`}>
          {!status.quorum
            ? "No quorum"
            : spare > 0
              ? `The quorum survives the loss of ${spare}`
              : "The quorum needs all of them"}
        </Stat>
      </div>
      <Panel flush>
        <Table
          label="Highly available containers"
          stacked
          rows={rows}
          rowKey={(c) => c.id}
          empty={
            <Empty icon={ShieldCheck} title="No container is highly available">
              {operate ? "Protect a container to give it a standby." : "An operator of the cluster can turn this on."}
            </Empty>
          }
          columns={[
            { title: "Container", cell: (c) => <a href={href("containers", c.id)}>{c.name}</a> },
            {
              title: "Protection",
              wrap: true,
              cell: (c) => (
                <>
                  <State {...protectionOf(c)} />
                  <div class="muted">{c.ha!.warning ?? c.ha!.error}</div>
                </>
              ),
            },
            { title: "State", hide: "tablet", cell: (c) => <State state={c.state} /> },
            { title: "Owner", cell: (c) => <HostLink name={c.host} /> },
            { title: "Standby", cell: (c) => <HostLink name={c.ha!.standby} /> },
            { title: "Lag and RPO", width: "170px", cell: lag },
            { title: "Lease", cell: (c) => <Lease container={c} /> },
            operate && { title: "Actions", actions: true, cell: (c) => <Actions container={c} /> },
          ]}
        />
        {more}
      </Panel>
      {all.length > 0 && (
        <p class="muted">
          A container with a ready standby runs only while its owner renews a lease, so it never runs on two hosts. The
          timeline lists <a href={href("timeline") + "?type=failover"}>past failovers</a>.
        </p>
      )}
    </>
  );
}

function Actions({ container: { id, name, host, ha } }: { container: Container }) {
  const failOver = () =>
    confirm({
      title: `Fail ${name} over to ${ha!.standby}?`,
      text:
        `${name} loses its memory and its running processes, and its snapshots stay behind on ${host}. If ${host} ` +
        `cannot send a last sync, the writes since the previous one are lost too. ` +
        `To keep it running, migrate it instead.`,
      action: "Fail over",
      danger: true,
      onSubmit: () => api.post(path`/v1/containers/${id}/failover`, {}).then(() => toast(`${name} has failed over.`)),
    });
  const turnOff = () =>
    confirm({
      title: `Turn off high availability for ${name}?`,
      text: `This deletes the standby's copy of the disks. ${name} then stays down if ${host} dies.`,
      action: "Turn off",
      danger: true,
      onSubmit: () => api.patch(path`/v1/containers/${id}`, { ha: false }),
    });
  return (
    <>
      <Button small label={`Fail over ${name}`} disabled={!ha!.ready || !!ha!.failover} onClick={failOver}>
        Fail over
      </Button>
      <Button small kind="quiet" label={`Turn off high availability for ${name}`} onClick={turnOff}>
        Turn off
      </Button>
    </>
  );
}

function ProtectDialog({ containers }: { containers: Container[] }) {
  const [form, bind] = useForm({ id: String(containers[0].id), rpo: "5s" });
  const options = containers.map((c) => ({ value: String(c.id), label: `${c.name} (${c.id})` }));
  const submit = () => api.patch(path`/v1/containers/${form.id}`, { ha: true, rpo: form.rpo });
  return (
    <FormDialog
      title="Protect a container"
      task={`Create a standby for ${options.find(({ value }) => value === form.id)?.label}`}
      action="Create standby"
      onSubmit={submit}
    >
      <p>The container keeps running. Its standby reserves the same memory, CPU and disk on another host.</p>
      <SelectField label="Container" options={options} {...bind("id")} />
      <SelectField
        label="RPO"
        hint="The lag that the standby should not exceed. A shorter time means more syncs."
        options={["1s", "5s", "30s", "5m", "1h"]}
        {...bind("rpo")}
      />
    </FormDialog>
  );
}
