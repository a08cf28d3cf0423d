import { ArrowRight, History, Shuffle } from "lucide-preact";
import { useAccess, useQuery, useStatus, type Operation } from "../api";
import { count, duration, none } from "../format";
import { Badge, Empty, Loaded, Page, Panel, Segmented, Table, Time, useLimit } from "../kit";
import { href, useParam, useRoute } from "../router";
import { OperationPage } from "./plans/OperationPage";
import {
  Controls,
  isPlan,
  kinds,
  OperationState,
  PlanProgress,
  titleOf,
  withSteps,
  type Kind,
} from "./plans/operations";
import "./plans/plans.css";
import { Preview } from "./plans/Preview";
import { SavingsPanel } from "./plans/Savings";

export function Plans() {
  const [, id] = useRoute().segments;
  if (!id) return <PlanList />;
  return Object.hasOwn(kinds, id) ? <Preview kind={id as Kind} /> : <OperationPage id={id} />;
}

function PlanList() {
  const { operate } = useAccess();
  const operations = useQuery<Operation[]>("/v1/operations", { every: 5000 });
  return (
    <Page title="Plans" description="A plan is a list of live migrations. You see it before anything moves.">
      {operate && (
        <div class="columns plan-kinds">
          {Object.entries(kinds).map(([kind, { title, text, icon: Icon }]) => (
            <a key={kind} class="panel plan-kind" href={href("plans", kind)}>
              <Icon aria-hidden />
              <strong>{title}</strong>
              <span class="muted">{text}</span>
              <span class="row preview">
                Preview <ArrowRight aria-hidden />
              </span>
            </a>
          ))}
        </div>
      )}
      <Loaded query={operations}>
        {(all) => {
          const newest = [...all].sort((a, b) => Date.parse(b.started) - Date.parse(a.started));
          const open = newest.filter((op) => isPlan(op) && !op.ended);
          return (
            <>
              <OpenPlans title="In progress" plans={open.filter((op) => op.status !== "proposed")} />
              <OpenPlans title="Waiting for approval" plans={open.filter((op) => op.status === "proposed")} />
              <SavingsPanel />
              <Past operations={newest.filter((op) => !open.includes(op))} />
            </>
          );
        }}
      </Loaded>
    </Page>
  );
}

function OpenPlans({ title, plans }: { title: string; plans: Operation[] }) {
  if (plans.length === 0) return null;
  return (
    <Panel title={title} flush>
      <ul class="list">
        {plans.map((plan) => (
          <li key={plan.id} class="open-plan">
            <div class="grow">
              <div class="row">
                <a href={href("plans", plan.id)}>
                  <strong>{titleOf(plan)}</strong>
                </a>
                <OperationState operation={plan} />
                {plan.automatic && <Badge>automatic</Badge>}
              </div>
              <span class="muted">
                <Time value={plan.started} /> · {plan.error || plan.why}
              </span>
            </div>
            {plan.status === "proposed" ? (
              <a class="button" href={href("plans", plan.id)}>
                Review
              </a>
            ) : (
              <>
                <PlanProgress steps={withSteps(plan).steps} />
                <div class="row">
                  <Controls plan={plan} />
                </div>
              </>
            )}
          </li>
        ))}
      </ul>
    </Panel>
  );
}

function Past({ operations }: { operations: Operation[] }) {
  const [show, setShow] = useParam("show");
  const names = new Map(useStatus().data?.containers?.map((c) => [c.id, c.name]));
  const [rows, more] = useLimit(show ? operations : operations.filter(isPlan));
  const outcome = (op: Operation) =>
    (op.error !== "rejected" && op.error) ||
    (op.result ? `${op.from} → ${op.to}, ${duration(op.result.downtime_ms)} downtime` : "") ||
    (isPlan(op) ? count(op.steps?.length ?? 0, "migration") : none);
  const options = [
    { value: "", label: "Plans" },
    { value: "all", label: "All operations" },
  ];
  return (
    <Panel title="History" flush actions={<Segmented label="Show" value={show} onChange={setShow} options={options} />}>
      <Table
        label="History"
        rows={rows}
        rowKey={(op) => op.id}
        empty={
          <Empty icon={show ? History : Shuffle} title={show ? "No operations yet" : "No plan has ended yet"}>
            The cluster keeps its recent plans, migrations and snapshots here.
          </Empty>
        }
        columns={[
          { title: "Operation", wrap: true, cell: (op) => <a href={href("plans", op.id)}>{titleOf(op, names)}</a> },
          { title: "Status", cell: (op) => <OperationState operation={op} /> },
          { title: "Result", wrap: true, hide: "phone", cell: outcome },
          { title: "Created", cell: (op) => <Time value={op.started} /> },
        ]}
      />
      {more}
    </Panel>
  );
}
