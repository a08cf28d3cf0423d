import { ArrowLeftRight, Moon, Play, RotateCw, SlidersHorizontal, Power, Sun, Trash2 } from "lucide-preact";
import { useRef } from "preact/hooks";
import { path, useAccess, useQuery, useStatus, type Container } from "../../api";
import { sentence } from "../../format";
import { Button, lazy, Loaded, Notice, openDialog, Page, Panel, State, Tabs, toneOf } from "../../kit";
import { href } from "../../router";
import { ContainerBackups } from "../backups/List";
import { DestroyDialog, ResizeDialog, restart, sleepOrWake, start, StopDialog } from "./actions";
import { ContainerEvents } from "./Activity";
import { BootLog } from "./BootLog";
import { MigrateDialog } from "./Migrate";
import { RunningMigration } from "./Migration";
import { Snapshots } from "./Snapshots";
import { canStart, canStop } from "./state";
import { Summary } from "./Summary";

const Terminal = lazy(() => import("../../terminal/Terminal").then((module) => module.Terminal));

const tabs = [
  { id: "", title: "Summary", content: Summary },
  { id: "terminal", title: "Terminal" },
  { id: "snapshots", title: "Snapshots", content: Snapshots },
  { id: "backups", title: "Backups", content: ContainerBackups },
  { id: "log", title: "Boot log", content: BootLog },
  { id: "events", title: "Events", content: ContainerEvents },
];

export function Detail({ id, tab }: { id: string; tab: string }) {
  const { operate } = useAccess();
  const query = useQuery<Container>(path`/v1/containers/${id}`, { every: 5000 });
  const container = query.data;
  const allowed = tabs.filter(({ id }) => operate || id !== "terminal");
  const current = allowed.find(({ id }) => id === tab) ?? tabs[0];
  // The terminal stays mounted once it was opened, so that its shell continues while the user looks at another tab.
  const terminalOpened = useRef(false);
  terminalOpened.current ||= current.id === "terminal";
  const links = allowed.map((t) => ({ title: t.title, href: href("containers", id, t.id), current: t === current }));
  return (
    <Page
      title={container?.name ?? id}
      parent={{ title: "Containers", href: href("containers") }}
      badge={container && <State state={container.state} />}
      description={container?.description}
      actions={container && operate && <Actions container={container} />}
    >
      <Loaded query={query}>
        {(container) => (
          <>
            {container.detail && <Notice tone={toneOf(container.state)}>{sentence(container.detail)}</Notice>}
            <CurrentMigration container={container} />
            <Tabs label="Container" tabs={links} />
            {current.content && <current.content container={container} />}
            {terminalOpened.current && (
              <div key="terminal" hidden={current.id !== "terminal"}>
                <Terminal container={container} visible={current.id === "terminal"} />
              </div>
            )}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function CurrentMigration({ container }: { container: Container }) {
  const operation = useStatus().data?.operations?.find((op) => op.kind === "migrate" && op.container === container.id);
  if (!operation) return null;
  return (
    <Panel>
      <RunningMigration operation={operation}>
        <h2>Migrating</h2>
      </RunningMigration>
    </Panel>
  );
}

function Actions({ container }: { container: Container }) {
  const { cluster } = useAccess();
  const { state, host } = container;
  const up = state === "running" || state === "sleeping";
  return (
    <>
      {canStart(container) && (
        <Button kind="primary" icon={Play} task={`Start ${container.name}`} onClick={() => start(container)}>
          {state === "suspended" ? "Resume" : "Start"}
        </Button>
      )}
      {(!canStart(container) || canStop(container)) && (
        <Button
          icon={Power}
          disabled={!canStop(container)}
          onClick={() => openDialog(<StopDialog container={container} />)}
        >
          Stop
        </Button>
      )}
      {up && (
        <Button icon={state === "sleeping" ? Sun : Moon} onClick={() => sleepOrWake(container)}>
          {state === "sleeping" ? "Wake" : "Sleep"}
        </Button>
      )}
      <Button icon={RotateCw} disabled={!up} onClick={() => restart(container)}>
        Restart
      </Button>
      <Button icon={SlidersHorizontal} onClick={() => openDialog(<ResizeDialog container={container} />)}>
        Resize
      </Button>
      {cluster && (
        <Button
          icon={ArrowLeftRight}
          disabled={!host || state === "migrating"}
          onClick={() => openDialog(<MigrateDialog container={container} />)}
        >
          Migrate
        </Button>
      )}
      <Button icon={Trash2} onClick={() => openDialog(<DestroyDialog container={container} />)}>
        Destroy
      </Button>
    </>
  );
}
