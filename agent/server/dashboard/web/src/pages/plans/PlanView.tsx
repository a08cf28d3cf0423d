import { ArrowRight } from "lucide-preact";
import { path, useQuery, type Operation, type Status } from "../../api";
import { bytes, count, duration, none } from "../../format";
import { Badge, Notice, Panel, Stat, State, Table, useLimit } from "../../kit";
import { href } from "../../router";
import { abandoned, readKept, totals, type Step } from "./model";
import { PlanProgress, withSteps } from "./operations";
import { Picture } from "./Picture";

type Migrations = Map<string, Operation>;

/** Shows a plan that is previewed, waits for approval, runs or has ended. */
export function PlanView({ plan, cluster }: { plan: Operation; cluster: Status }) {
  const started = !!plan.id && plan.status !== "proposed" && plan.error !== "rejected";
  const operations = useQuery<Operation[]>(started ? "/v1/operations" : null).data;
  const migrations: Migrations = new Map(operations?.filter((op) => op.parent === plan.id).map((op) => [op.id, op]));
  const stored = withSteps(plan).steps;
  const steps = started ? stored : stored.map((step) => ({ ...step, status: undefined, reason: undefined }));

  // An ended plan is shown with what it achieved.
  const pending = (move: { container: number; from: string }) =>
    cluster.containers?.some((c) => c.id === move.container && c.ha?.standby === move.from);
  const cut = started && !!plan.ended && (plan.status !== "done" || totals(steps).abandoned > 0);
  const standbys = plan.standbys?.filter((move) => !(cut && pending(move)));
  const left = [...steps.filter(abandoned), ...(plan.standbys?.filter(pending) ?? [])].map((move) => move.from);
  const freed = plan.freed?.filter((host) => !(cut && left.includes(host)));

  const hostOf = new Map(cluster.containers?.map((c) => [c.id, c.host]));
  const sources = new Map([...steps].reverse().map((step) => [step.container, step.from]));
  // A drain also migrates the trash, which the status does not list.
  const moved = [...sources].filter(([id, from]) => (hostOf.get(id) ?? from) !== from).length;
  return (
    <>
      {!started && !plan.ended && moved > 0 && (
        <Notice tone="warn">
          This plan is out of date: {count(moved, "container")} changed hosts since it was computed.
        </Notice>
      )}
      {steps.length > 0 && (
        <Summary plan={{ ...plan, freed }} steps={steps} migrations={migrations} started={started} />
      )}
      <Picture
        plan={{ ...plan, steps, standbys }}
        cluster={cluster}
        started={started}
        ended={started && !!plan.ended}
      />
      {!!plan.kept?.length && <Kept entries={plan.kept} />}
      {steps.length > 0 && <Steps steps={steps} migrations={migrations} started={started} />}
      {!!standbys?.length && (
        <Panel title="Standbys" flush>
          <Table
            label="Standbys"
            rows={standbys}
            rowKey={(move) => `${move.container}/${move.from}`}
            columns={[
              { title: "Container", cell: (move) => <a href={href("containers", move.container)}>{move.name}</a> },
              { title: "Hosts", cell: (move) => <Route {...move} /> },
              { title: "Reason", wrap: true, hide: "phone", cell: (move) => <span class="muted">{move.why}</span> },
            ]}
          />
        </Panel>
      )}
    </>
  );
}

interface StepsProps {
  steps: Step[];
  migrations: Migrations;
  started: boolean;
}

function Summary({ plan, steps, migrations, started }: StepsProps & { plan: Operation }) {
  const sum = totals(steps);
  const results = [...migrations.values()].flatMap((op) => (op.status === "done" && op.result ? [op.result] : []));
  const measured = results.length > 0;
  const basis = results.length < sum.done ? `Last ${count(results.length, "migration")}` : "Measured";
  const estimate = sum.assumed ? "Assumed until a container has migrated once" : "Predicted from earlier migrations";
  const remarks = [
    sum.abandoned > 0 && `${sum.abandoned} not completed`,
    sum.restarts > 0 && `${sum.restarts} with a restart`,
    `${plan.parallel || 1} at a time`,
  ];
  return (
    <div class="stats">
      <Stat label="Migrations" value={sum.migrations}>
        {started && <PlanProgress steps={steps} />}
        {remarks.filter(Boolean).join(" · ")}
      </Stat>
      <Stat
        label="Longest downtime"
        value={duration(measured ? Math.max(...results.map((r) => r.downtime_ms)) : sum.downtimeMS)}
      >
        {measured ? `${basis}; ${duration(sum.downtimeMS)} predicted` : estimate}
        {!measured && sum.restarts > 0 && "; a restart takes longer"}
      </Stat>
      <Stat
        label={measured ? "Data sent" : "Data to send"}
        value={bytes(measured ? results.reduce((n, r) => n + r.bytes, 0) : sum.bytes)}
      >
        {measured ? `${basis}; ${bytes(sum.bytes)} predicted in all` : "Memory and files, estimated"}
      </Stat>
      <Stat label={started && plan.ended ? "Hosts emptied" : "Hosts to empty"} value={plan.freed?.length ?? 0}>
        <div class="truncate" title={plan.freed?.join(", ")}>
          {plan.freed?.join(", ")}
        </div>
      </Stat>
    </div>
  );
}

function Route({ from, to }: { from: string; to: string }) {
  return (
    <span class="status">
      {from} <ArrowRight class="muted" role="img" aria-label="to" /> {to || <Badge tone="warn">removed</Badge>}
    </span>
  );
}

function Kept({ entries }: { entries: string[] }) {
  const [rows, more] = useLimit(entries, 8);
  return (
    <Panel title="What cannot move" flush>
      <ul class="list">
        {rows.map(readKept).map(({ name, host, why }, i) => (
          <li key={i} class="kept">
            <span class="block blocked" />
            <div class="grow">
              {name && (
                <>
                  <strong>{name}</strong> stays on {host}:{" "}
                </>
              )}
              <span class={name && "muted"}>{why}</span>
            </div>
          </li>
        ))}
      </ul>
      {more}
    </Panel>
  );
}

function Steps({ steps, migrations, started }: StepsProps) {
  // What runs or went wrong comes first, so that a long plan does not hide it.
  const rank = ({ status = "" }: Step) => ["running", "failed", "", "withdrawn", "done"].indexOf(status);
  const all = steps.map((step, index) => ({ ...step, index, result: migrations.get(step.operation ?? "")?.result }));
  const [rows, more] = useLimit(all.length > 25 ? all.sort((a, b) => rank(a) - rank(b)) : all);
  const predicted = ({ cost, mode }: Step) =>
    mode === "near-live" ? (
      <Badge tone="warn">restart</Badge>
    ) : cost?.downtime_ms ? (
      `≈ ${duration(cost.downtime_ms)}`
    ) : (
      none
    );
  return (
    <Panel title="Migrations" flush>
      <Table
        label="Migrations"
        stacked
        rows={rows}
        rowKey={(step) => step.index}
        columns={[
          { title: "Step", hide: "phone", width: "48px", cell: (step) => <span class="muted">{step.index + 1}</span> },
          { title: "Container", cell: (step) => <a href={href("containers", step.container)}>{step.name}</a> },
          { title: "Hosts", cell: (step) => <Route {...step} /> },
          started && { title: "Status", cell: (step) => <StepState step={step} /> },
          {
            title: "Downtime",
            align: "right",
            cell: (step) =>
              step.result ? (
                <a href={href("plans", step.operation!)}>{duration(step.result.downtime_ms)}</a>
              ) : (
                predicted(step)
              ),
          },
          {
            title: "Data",
            align: "right",
            hide: "phone",
            cell: ({ result, cost }) => (result ? bytes(result.bytes) : cost ? `≈ ${bytes(cost.bytes)}` : none),
          },
          {
            title: "Duration",
            align: "right",
            hide: "phone",
            cell: ({ result, cost }) =>
              result ? duration(result.total_ms) : cost ? `≈ ${duration(cost.seconds * 1000)}` : none,
          },
          {
            title: "Reason",
            wrap: true,
            cell: ({ reason, why }) =>
              reason ? <span class="toned warn">{reason}</span> : <span class="muted">{why}</span>,
          },
        ]}
      />
      {more}
    </Panel>
  );
}

function StepState({ step: { status, operation } }: { step: Step }) {
  const address = status === "running" && operation ? path`/v1/operations/${operation}?progress=1` : null;
  const stage = useQuery<Operation>(address, { every: 500 }).data?.progress?.stages?.at(-1);
  if (status !== "running")
    return <State state={status ?? "waiting"} tone={status === "withdrawn" ? "warn" : undefined} />;
  return <State tone="info" state={(stage?.name ?? "migrating") + (stage?.bytes ? `, ${bytes(stage.bytes)}` : "")} />;
}
