import { path, useQuery, useStatus, type Operation } from "../../api";
import { bytes, dateTime, duration } from "../../format";
import { Badge, Facts, Loaded, Notice, Page, Panel, Time } from "../../kit";
import { href, useParam } from "../../router";
import { HostLink } from "../hosts/shared";
import { Controls, isPlan, OperationState, plansLink, Reason, titleOf } from "./operations";
import { PlanView } from "./PlanView";

/** A stored plan, a migration or a task. */
export function OperationPage({ id }: { id: string }) {
  const query = useQuery<Operation>(path`/v1/operations/${id}`, { every: 2000 });
  const status = useStatus();
  const [changed] = useParam("changed");
  const op = query.data;
  const names = new Map(status.data?.containers?.map((c) => [c.id, c.name]));
  return (
    <Page
      title={op ? titleOf(op, names) : "Operation"}
      parent={plansLink}
      badge={
        op && (
          <span class="row" role="status">
            <OperationState operation={op} />
            {op.automatic && <Badge>automatic</Badge>}
          </span>
        )
      }
      description={
        op && (
          <>
            {!(op.kind === "drain" && op.kept) && <Reason text={op.why} />} Created <Time value={op.started} />.
          </>
        )
      }
      actions={op && <Controls plan={op} />}
    >
      <Loaded query={query}>
        {(op) => (
          <>
            {changed && op.status === "proposed" && (
              <Notice tone="warn">
                <strong>This plan differs from the preview, because the cluster has changed.</strong> Nothing has
                started. Review the plan, and then approve or reject it.
              </Notice>
            )}
            {op.error && op.error !== "rejected" && (
              <Notice tone={op.status === "failed" ? "bad" : "warn"}>
                <Reason text={op.error} />
              </Notice>
            )}
            {op.status === "paused" && !op.error && (
              <Notice tone="warn">The plan is paused. Running migrations finish, and no others start.</Notice>
            )}
            {isPlan(op) ? (
              <Loaded query={status}>{(cluster) => <PlanView plan={op} cluster={cluster} />}</Loaded>
            ) : (
              <Details op={op} name={names.get(op.container!)} />
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Details({ op, name }: { op: Operation; name?: string }) {
  const { result } = op;
  return (
    <div class="columns">
      <Panel title="Details">
        <Facts
          items={{
            Container: name ? <a href={href("containers", op.container!)}>{name}</a> : op.container,
            Source: op.from && <HostLink name={op.from} />,
            Target: op.to && <HostLink name={op.to} />,
            Mode: result?.mode ?? op.mode,
            Snapshot: op.task?.snapshot,
            Template: op.task?.template,
            Downtime: result && duration(result.downtime_ms),
            Sent: result && bytes(result.bytes),
            Started: dateTime(op.started),
            Duration: op.ended && duration(Date.parse(op.ended) - Date.parse(op.started)),
            Plan: op.parent && <a href={href("plans", op.parent)}>{op.parent}</a>,
            ID: <code>{op.id}</code>,
          }}
        />
      </Panel>
      {!!result?.phases?.length && (
        <Panel title="Phases">
          <Facts items={Object.fromEntries(result.phases.map((phase) => [phase.name, duration(phase.ms)]))} />
        </Panel>
      )}
    </div>
  );
}
