import { ArrowLeftRight, Copy, Eraser, KeyRound, Moon, Pause, Play, Power, RotateCw } from "lucide-preact";
import { SlidersHorizontal, Sun, Trash2 } from "lucide-preact";
import { useEffect, useRef } from "preact/hooks";
import { path, reword, useAccess, useQuery, useStatus, type Container } from "../../api";
import { AccessContext } from "../../api/access";
import { sentence } from "../../format";
import { Button, Empty, lazy, Loaded, Menu, Notice, openDialog, Page, Panel, State, Tabs, Time } from "../../kit";
import { toast, toneOf } from "../../kit";
import { href, navigate } from "../../router";
import { ContainerBackups, useHasBackups } from "../backups/List";
import { Settings } from "../settings/Settings";
import { DestroyDialog, resize, restart, restoreFromTrash, sleepOrWake, start, StopDialog, suspend } from "./actions";
import { ContainerEvents } from "./Activity";
import { BootLog } from "./BootLog";
import { CloneDialog, ReinstallDialog, RootAccessDialog, TemplateDialog } from "./copies";
import { MigrateDialog } from "./Migrate";
import { RunningMigration } from "./Migration";
import { Snapshots } from "./Snapshots";
import { canStart, canStop, rightsOn } from "./state";
import { Summary } from "./Summary";

const Terminal = lazy(() => import("../../terminal/Terminal").then((module) => module.Terminal));

const tabs = [
  { id: "", title: "Summary", content: Summary },
  { id: "settings", title: "Settings", content: Settings },
  { id: "terminal", title: "Terminal" },
  { id: "snapshots", title: "Snapshots", content: Snapshots },
  { id: "backups", title: "Backups", content: ContainerBackups },
  { id: "log", title: "Boot log", content: BootLog },
  { id: "events", title: "Events", content: ContainerEvents },
];

export function Detail({ id, tab }: { id: string; tab: string }) {
  const access = useAccess();
  const query = useQuery<Container>(path`/v1/containers/${id}`, { every: 5000 });
  const container = query.data;
  const { use, operate, enter } = container
    ? rightsOn(container, access)
    : { use: false, operate: false, enter: false };
  const offered: Record<string, boolean> = { terminal: enter, backups: useHasBackups() };
  const allowed = tabs.filter(({ id }) => offered[id] ?? true);
  const current = allowed.find(({ id }) => id === tab) ?? tabs[0];
  // The terminal stays mounted once it was opened, so that its shell continues while the user looks at another tab.
  const terminalOpened = useRef(false);
  terminalOpened.current ||= current.id === "terminal";
  const links = allowed.map((t) => ({ title: t.title, href: href("containers", id, t.id), current: t === current }));
  if (container?.trashed) return <Trashed container={container} tab={tab} />;
  return (
    <Page
      title={container?.name ?? id}
      parent={{ title: "Containers", href: href("containers") }}
      badge={container && <State state={container.state} />}
      description={container?.description}
      actions={container && use && <Actions container={container} operate={operate} enter={enter} />}
    >
      <Loaded query={query}>
        {(container) => (
          <AccessContext.Provider value={{ ...access, operate }}>
            {container.detail && <Notice tone={toneOf(container.state)}>{sentence(reword(container.detail))}</Notice>}
            <CurrentMigration container={container} />
            <Tabs label="Container" tabs={links} />
            {current.content && <current.content container={container} />}
            {terminalOpened.current && (
              <div key="terminal" hidden={current.id !== "terminal"}>
                <Terminal container={container} visible={current.id === "terminal"} />
              </div>
            )}
          </AccessContext.Provider>
        )}
      </Loaded>
    </Page>
  );
}

/** The page of a destroyed container. If a restore has replaced it, the page of the new container opens instead. */
function Trashed({ container, tab }: { container: Container; tab: string }) {
  const { id, name, project, replaced, trashed } = container;
  const successor = useStatus().data?.containers?.find(
    (c) => replaced && c.id !== id && c.project === project && c.name === name,
  );
  useEffect(() => {
    if (!successor) return;
    toast(`${name} was restored, and has the ID ${successor.id} now. The former container is in the trash.`);
    navigate(href("containers", successor.id, tab), { replace: true });
  }, [successor?.id]);
  const restore = useAccess().operate && <Button onClick={() => restoreFromTrash(container)}>Restore</Button>;
  return (
    <Page title={name} parent={{ title: "Containers", href: href("containers") }} badge={<State state="destroyed" />}>
      <Panel>
        <Empty icon={Trash2} title={`${name} is in the trash`} action={restore}>
          It was {replaced ? "replaced by a restore" : "destroyed"} <Time value={trashed} />.
        </Empty>
      </Panel>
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

function Actions({ container, operate, enter }: { container: Container; operate: boolean; enter: boolean }) {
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
        <Button
          icon={state === "sleeping" ? Sun : Moon}
          task={state === "sleeping" ? `Wake ${container.name}` : `Put ${container.name} to sleep`}
          onClick={() => sleepOrWake(container)}
        >
          {state === "sleeping" ? "Wake" : "Sleep"}
        </Button>
      )}
      <Button icon={RotateCw} disabled={!up} onClick={() => restart(container)}>
        Restart
      </Button>
      {operate && (
        <Button icon={SlidersHorizontal} task={`Resize ${container.name}`} onClick={() => resize(container)}>
          Resize
        </Button>
      )}
      {operate && cluster && (
        <Button
          icon={ArrowLeftRight}
          disabled={!host || state === "migrating"}
          onClick={() => openDialog(<MigrateDialog container={container} />)}
        >
          Migrate
        </Button>
      )}
      {operate && (
        <Button icon={Trash2} onClick={() => openDialog(<DestroyDialog container={container} />)}>
          Destroy
        </Button>
      )}
      <Menu
        title="More"
        items={[
          ...(enter
            ? [
                {
                  title: "Root access",
                  icon: KeyRound,
                  disabled: !host,
                  onClick: () => openDialog(<RootAccessDialog container={container} />),
                },
              ]
            : []),
          ...(enter && operate
            ? [
                {
                  title: "Clone",
                  icon: Copy,
                  disabled: !host,
                  onClick: () => openDialog(<CloneDialog container={container} />),
                },
                {
                  title: "Make a template",
                  icon: Copy,
                  disabled: !host,
                  onClick: () => openDialog(<TemplateDialog container={container} />),
                },
                {
                  title: "Reinstall",
                  icon: Eraser,
                  disabled: !host,
                  onClick: () => openDialog(<ReinstallDialog container={container} />),
                },
              ]
            : []),
          { title: "Suspend", icon: Pause, disabled: !up, onClick: () => suspend(container) },
        ]}
      />
    </>
  );
}
