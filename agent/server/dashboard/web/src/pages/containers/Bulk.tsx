import { Camera, Play, Power, RotateCw, Trash2, type LucideIcon } from "lucide-preact";
import { useState } from "preact/hooks";
import { api, APIError, path, type Container } from "../../api";
import { count } from "../../format";
import { Button, FormDialog, Meter, openDialog, toast } from "../../kit";
import { canStart, canStop, isUp } from "./state";

interface Action {
  title: string;
  icon: LucideIcon;
  done: string;
  text: string;
  danger?: boolean;
  applies: (container: Container) => boolean;
  run: (container: Container) => Promise<unknown>;
}

const post = ({ id }: Container, action: string) => api.post(path`/v1/containers/${id}/${action}`, {});

const actions: Action[] = [
  {
    title: "Start",
    icon: Play,
    done: "Started",
    text: "Each container boots, or resumes if it is suspended.",
    applies: canStart,
    run: (c) => post(c, c.state === "suspended" ? "resume" : "start"),
  },
  {
    title: "Stop",
    icon: Power,
    done: "Stopped",
    text: "Each container shuts down. It keeps its files and its addresses.",
    applies: canStop,
    run: (c) => post(c, "stop"),
  },
  {
    title: "Restart",
    icon: RotateCw,
    done: "Restarted",
    text: "Each container shuts down and boots again.",
    applies: isUp,
    run: (c) => post(c, "restart"),
  },
  {
    title: "Snapshot",
    icon: Camera,
    done: "Created snapshots of",
    text: "Each container gets a snapshot of its files, which is named after the time.",
    applies: (c) => !!c.host,
    run: (c) => post(c, "snapshots"),
  },
  {
    title: "Destroy",
    icon: Trash2,
    done: "Destroyed",
    text: "Each container stops and goes to the trash. You can restore it from there until the trash expires.",
    danger: true,
    applies: () => true,
    run: ({ id }) => api.delete(path`/v1/containers/${id}`),
  },
];

/** The buttons for the selected containers. Each applies to those whose state allows it. */
export function BulkActions({ selected }: { selected: Container[] }) {
  return (
    <div class="row bulk" role="group" aria-label="Selected containers">
      <strong>{selected.length} selected</strong>
      {actions.map((action) => {
        const containers = selected.filter(action.applies);
        const ask = () => openDialog(<BulkDialog {...{ action, containers }} />);
        return (
          <Button key={action.title} small icon={action.icon} disabled={containers.length === 0} onClick={ask}>
            {action.title}
          </Button>
        );
      })}
    </div>
  );
}

/** A browser has six connections to a host, and the page needs some of them. */
const concurrency = 3;
const listed = 20;

function BulkDialog({ action, containers }: { action: Action; containers: Container[] }) {
  const [left, setLeft] = useState(containers); // after a failure, another attempt skips those that have succeeded
  const [ended, setEnded] = useState<number>();
  const run = async () => {
    const queue = [...left];
    const failures = new Map<Container, APIError>();
    setEnded(0);
    const work = async () => {
      for (let c; (c = queue.shift()); setEnded((n) => n! + 1)) {
        const container = c;
        await action.run(container).catch((error) => failures.set(container, error));
      }
    };
    await Promise.all(Array.from({ length: concurrency }, work));
    setEnded(undefined);
    if (failures.size === 0) return toast(`${action.done} ${count(containers.length, "container")}.`);
    setLeft([...failures.keys()]);
    const reasons = [...failures].slice(0, 5).map(([{ name }, { message }]) => `${name}: ${message}`);
    const summary = `${failures.size} of ${count(containers.length, "container")} failed`;
    throw new APIError("failed", summary, reasons.join("\n"));
  };
  const names = left.slice(0, listed).map((c) => c.name);
  return (
    <FormDialog
      title={`${action.title} ${count(left.length, "container")}?`}
      action={action.title}
      danger={action.danger}
      onSubmit={run}
    >
      <p>{action.text}</p>
      <p>
        <strong>{names.join(", ")}</strong>
        {left.length > listed && ` and ${left.length - listed} more`}
      </p>
      {ended !== undefined && (
        <Meter label="Keep this page open" tone="info" value={ended} max={left.length} text={`${ended} ended`} />
      )}
    </FormDialog>
  );
}
