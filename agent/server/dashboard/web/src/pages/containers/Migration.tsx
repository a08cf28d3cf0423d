import "./migration.css";
import { ArrowRight } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { api, path, useAccess, useQuery, useStatus, type MoveResult, type Operation } from "../../api";
import { bytes, duration, sentence } from "../../format";
import { Badge, Button, Time } from "../../kit";
import { downtimePhase, phaseOf, phases } from "./phases";

export function Hosts({ from, to, mode }: { from?: string; to?: string; mode?: string }) {
  return (
    <span class="migration-hosts muted">
      {from} <ArrowRight role="img" aria-label="to" aria-hidden={false} /> {to} <Badge>{mode}</Badge>
    </span>
  );
}

/** A migration in progress. `children` names its container. */
export function RunningMigration({ operation, children }: { operation: Operation; children?: ComponentChildren }) {
  const { cluster, operate } = useAccess();
  const query = useQuery<Operation>(path`/v1/operations/${operation.id}?progress=true`, { every: 200 });
  const { id, status, progress, ended } = query.data ?? operation;
  const { container } = operation;
  const name = useStatus().data?.containers?.find(({ id }) => id === container)?.name ?? `container ${container}`;
  const stages = progress?.stages ?? [];
  const stage = stages.at(-1);
  const current =
    status === "done" ? phases.length : Math.max(phaseOf(stages), status === "committed" ? downtimePhase : 0);
  const sent = stage?.bytes ? `, ${bytes(stage.bytes)}${stage.of ? ` of ${bytes(stage.of)}` : ""}` : "";
  const activity = ended ? status : status === "aborted" ? "rolling back" : (stage?.name ?? "starting") + sent;
  return (
    <div class="migration">
      <div class="row">
        {children}
        <Hosts {...operation} />
        <span class="grow" />
        {cluster && operate && (
          <Button
            small
            task={`Abort the migration of ${name}`}
            disabled={status !== "running"}
            onClick={() => api.post(path`/v1/operations/${id}/stop`)}
          >
            Abort
          </Button>
        )}
      </div>
      <ol class="phases" aria-label="Phases">
        {phases.map(({ title }, index) => (
          <li
            key={title}
            class={index > current ? "neutral" : index === downtimePhase ? "warn" : "info"}
            aria-current={index === current ? "step" : undefined}
          >
            {title}
          </li>
        ))}
      </ol>
      <p role="status">{sentence(activity)}</p>
    </div>
  );
}

/** The measurements of a finished migration. */
export function MigrationResult(props: { result: MoveResult; ended?: string; children?: ComponentChildren }) {
  const { result, ended, children } = props;
  const times = phases.map(({ timed }) =>
    (result.phases ?? []).filter(({ name }) => timed.includes(name)).reduce((sum, { ms }) => sum + ms, 0),
  );
  times[downtimePhase] = result.downtime_ms;
  return (
    <div class="migration">
      <div class="row">
        {children}
        <Hosts {...result} />
        <span class="grow" />
        <small>{ended && <Time value={ended} />}</small>
      </div>
      <ol class="phases timed" aria-label="Phases">
        {phases.map(({ title }, index) => (
          <li key={title} class={index === downtimePhase ? "warn" : "info"} style={{ flexGrow: times[index] }}>
            {title} <span>{duration(times[index])}</span>
          </li>
        ))}
      </ol>
      <p>
        <strong>{duration(result.downtime_ms)} of downtime</strong>
        {result.restart && ` from the shutdown to the ${result.restart.booted ? "end" : "first part"} of the boot`}
        <span class="muted">
          {" "}
          · {bytes(result.bytes)} in {duration(result.total_ms)}
        </span>{" "}
        {result.restarted && <Badge tone="warn">restarted from disk</Badge>}
      </p>
    </div>
  );
}
