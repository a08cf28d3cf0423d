import { useState } from "preact/hooks";
import { path, useQuery, useStatus, waitFor, type Operation } from "../../api";
import { bytes, bytesOf, sentence } from "../../format";
import { Dialog, Meter, Notice, openDialog, Panel, toast } from "../../kit";

export function titleOfJob({ kind, backup }: Operation): string {
  const { name, target } = backup ?? {};
  const titles: Record<string, string> = {
    backup: `Back up ${name ?? "the cluster's state"}`,
    restore: `Restore ${name}`,
    "restore-cluster": "Restore the cluster",
    verify: `Verify ${target}`,
    prune: `Delete backups in ${target}`,
  };
  return titles[kind] ?? `Back up to ${target}`;
}

function Progress({ operation }: { operation: Operation }) {
  const op = useQuery<Operation>(path`/v1/operations/${operation.id}?progress=true`, { every: 500 }).data ?? operation;
  const items = op.backup?.items ?? [];
  const ended = items.filter(({ status }) => status === "done" || status === "failed").length;
  const { name = "working", bytes: done = 0, of = 0 } = op.progress?.stages?.at(-1) ?? {};
  const amount = of ? `, ${bytesOf(Math.min(done, of), of)}` : done ? `, ${bytes(done)}` : "";
  const meter =
    items.length > 0
      ? { value: ended, max: items.length, text: `${ended} of ${items.length} ended` }
      : { value: done, max: of, text: sentence(name) + amount };
  return <Meter label={titleOfJob(op)} tone="info" {...meter} />;
}

/** The operations on backups that have not ended: all, or those of one container. */
export function RunningJobs({ name }: { name?: string }) {
  const jobs = useStatus().data?.operations?.filter(({ backup }) => backup && (!name || backup.name === name));
  if (!jobs?.length) return null;
  return (
    <Panel title="In progress">
      {jobs.map((op) => (
        <Progress key={op.id} operation={op} />
      ))}
    </Panel>
  );
}

/**
 * Returns a function that waits for a requested operation and reports its success, and the progress to show meanwhile.
 * What the operation has left out or changed appears in a dialog, because a notification would disappear.
 */
export function useJob() {
  const [running, setRunning] = useState<Operation>();
  const run = async (request: Promise<Operation>, success: (op: Operation) => string) => {
    const started = await request;
    setRunning(started);
    const op = await waitFor(started).finally(() => setRunning(undefined));
    const notes = [op.backup ?? {}, ...(op.backup?.items ?? [])].flatMap(({ name, notes }) =>
      (notes ?? []).map((note) => (name ? `${name}: ${note}` : note)),
    );
    if (notes.length === 0) return toast(success(op));
    openDialog(
      <Dialog title={titleOfJob(op)}>
        <Notice tone="good">{success(op)}</Notice>
        <p class="lines">{notes.join("\n")}</p>
      </Dialog>,
    );
  };
  return [run, running && <Progress operation={running} />] as const;
}
