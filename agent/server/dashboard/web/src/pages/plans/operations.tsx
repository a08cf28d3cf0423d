import { Check, Combine, LogOut, Pause, Play, Scale, Square } from "lucide-preact";
import { api, path, useAccess, useStatus, type Operation } from "../../api";
import { count, sentence } from "../../format";
import { Button, confirm, Meter, State } from "../../kit";
import { href } from "../../router";
import { titleOfJob } from "../backups/Progress";
import { totals, type Step } from "./model";

/** The plans that the dashboard can create. */
export const kinds = {
  drain: {
    title: "Drain a host",
    icon: LogOut,
    text: "Migrate all containers off one host, to maintain or remove it.",
  },
  rebalance: { title: "Rebalance", icon: Scale, text: "Migrate containers from the fullest hosts to the emptiest." },
  consolidate: { title: "Consolidate", icon: Combine, text: "Pack containers onto fewer hosts, to free the others." },
};
export type Kind = keyof typeof kinds;

export const plansLink = { title: "Plans", href: href("plans") };

export const isPlan = ({ kind }: Operation) => kind in kinds || kind === "maintain" || kind === "preempt";

/** The schema of a step also describes a request, so all its fields are optional. A response has those of Step. */
export const withSteps = (plan: Operation) => ({ ...plan, steps: (plan.steps ?? []) as Step[] });

export function titleOf(op: Operation, names?: Map<number, string>): string {
  if (op.backup) return titleOfJob(op);
  if (op.kind === "drain") return `Drain ${op.leave ? "and remove " : ""}${op.host}`;
  if (op.kind === "preempt") return `Free capacity on ${op.host}`;
  if (op.maintenance) return `Maintain ${op.maintenance.hosts?.join(", ")}`;
  if (isPlan(op)) return sentence(op.kind);
  const verbs: Record<string, string> = { switch: "Restore a snapshot of", "drop-snapshot": "Delete a snapshot of" };
  return `${verbs[op.kind] ?? sentence(op.kind)} ${names?.get(op.container!) ?? `container ${op.container}`}`;
}

export function OperationState({ operation: op }: { operation: Operation }) {
  if (op.status === "aborted" && op.error === "rejected") return <State state="rejected" />;
  if (op.status === "aborted" && op.error?.startsWith("stopped by")) return <State state="stopped" tone="warn" />;
  return <State state={op.status} tone={op.status === "running" ? "info" : undefined} />;
}

/** A text of the API as a sentence. It keeps the spelling of a leading name. */
export function Reason({ text = "" }: { text?: string }) {
  const { hosts, containers } = useStatus().data ?? {};
  const [word] = text.split(/[ ,:]/);
  const named = [...(hosts ?? []), ...(containers ?? [])].some(({ name }) => name === word);
  return <>{text && (named ? text : sentence(text)) + "."}</>;
}

export function PlanProgress({ steps }: { steps: Step[] }) {
  const { done, migrations } = totals(steps);
  const tone = done === migrations ? "good" : "info";
  return (
    <Meter
      compact
      label="Migrations"
      value={done}
      max={migrations}
      text={`${done} of ${migrations} done`}
      tone={tone}
    />
  );
}

export const act = (plan: Operation, action: string) => api.post<Operation>(path`/v1/plans/${plan.id}/${action}`);

const taskOn = (plan: Operation, verb: string) => `${verb} the plan “${titleOf(plan)}”`;

/** Runs `approve`. It asks first if the plan does more than migrate containers live. */
export function confirmLosses(plan: Operation, approve: () => Promise<unknown>) {
  const names = (list: { name?: string }[] = []) => list.map((entry) => entry.name).join(", ");
  const restarted = names(plan.steps?.filter((step) => step.mode === "near-live"));
  const unprotected = names(plan.standbys?.filter((move) => !move.to));
  const losses = [
    restarted && `These containers restart and lose their running processes: ${restarted}.`,
    unprotected && `These containers lose their standby and cannot fail over: ${unprotected}.`,
    plan.park && `These hosts are powered off: ${plan.freed?.join(", ")}.`,
    plan.leave && `${plan.host} is removed from the cluster.`,
  ].filter(Boolean);
  if (losses.length === 0) return approve();
  const text = losses.map((loss) => <p>{loss}</p>);
  confirm({
    title: "Approve this plan?",
    task: taskOn(plan, "Start"),
    text,
    action: "Approve and start",
    danger: true,
    onSubmit: approve,
  });
}

/** The buttons that change a stored plan. */
export function Controls({ plan }: { plan: Operation }) {
  const { operate, admin } = useAccess();
  if (!operate || plan.ended || !isPlan(plan)) return null;
  const mayRun = admin || !(plan.leave || plan.park || plan.maintenance);
  if (plan.status === "proposed") {
    return (
      <>
        <Button task={taskOn(plan, "Reject")} onClick={() => act(plan, "reject")}>
          Reject
        </Button>
        {mayRun && (
          <Button
            kind="primary"
            icon={Check}
            task={taskOn(plan, "Start")}
            onClick={() => confirmLosses(plan, () => act(plan, "approve"))}
          >
            Approve and start
          </Button>
        )}
      </>
    );
  }
  const waiting = plan.steps?.filter((step) => !step.status).length ?? 0;
  const stop = () =>
    confirm({
      title: "Stop this plan?",
      task: taskOn(plan, "Stop"),
      text:
        `Running migrations finish, and ${count(waiting, "other")} will not start. You cannot resume a stopped plan.` +
        (plan.kind === "drain" ? ` ${plan.host} stays cordoned.` : ""),
      action: "Stop plan",
      danger: true,
      onSubmit: () => act(plan, "stop"),
    });
  const paused = plan.status === "paused";
  return (
    <>
      {(mayRun || !paused) && (
        <Button
          icon={paused ? Play : Pause}
          task={taskOn(plan, paused ? "Resume" : "Pause")}
          onClick={() => act(plan, paused ? "resume" : "pause")}
        >
          {paused ? "Resume" : "Pause"}
        </Button>
      )}
      <Button icon={Square} onClick={stop}>
        Stop
      </Button>
    </>
  );
}
