import { ArrowLeftRight } from "lucide-preact";
import { useQuery, type Operation, type Status } from "../../api";
import { Badge, Empty, Loaded, Panel, Time } from "../../kit";
import { href } from "../../router";
import { Hosts, MigrationResult, RunningMigration } from "../containers/Migration";

/** Each running migration polls its progress, so only a few are shown. */
const maxRunning = 4;
const minShown = 2;

export function Migrations({ status }: { status: Status }) {
  const query = useQuery<Operation[]>("/v1/operations");
  const running = query.data?.filter((op) => op.kind === "migrate" && !op.ended) ?? [];
  const finished = (query.data ?? [])
    .filter((op) => op.kind === "migrate" && op.ended)
    .sort((a, b) => Date.parse(b.ended!) - Date.parse(a.ended!));
  const shown = [...running.slice(0, maxRunning), ...finished.slice(0, Math.max(1, minShown - running.length))];

  const item = (operation: Operation) => {
    const container = status.containers?.find(({ id }) => id === operation.container);
    const name = (
      <h3>{container ? <a href={href("containers", container.id)}>{container.name}</a> : operation.container}</h3>
    );
    if (!operation.ended) return <RunningMigration operation={operation}>{name}</RunningMigration>;
    if (operation.status === "done" && operation.result) {
      return (
        <MigrationResult result={operation.result} ended={operation.ended}>
          {name}
        </MigrationResult>
      );
    }
    return (
      <div class="migration">
        <div class="row">
          {name}
          <Hosts {...operation} />
          <span class="grow">
            <Badge tone={operation.status === "done" ? "good" : "bad"}>{operation.status}</Badge>
          </span>
          <small>
            <Time value={operation.ended} />
          </small>
        </div>
        <p class="muted">{operation.error}</p>
      </div>
    );
  };
  return (
    <Panel title="Migrations" actions={running.length > 0 && <Badge tone="info">{running.length} running</Badge>} flush>
      <Loaded query={query}>
        {() =>
          shown.length > 0 ? (
            <ul class="list migrations">
              {shown.map((operation) => (
                <li key={operation.id}>{item(operation)}</li>
              ))}
            </ul>
          ) : (
            <Empty icon={ArrowLeftRight} title="No migrations yet">
              A migration appears here as it happens.
            </Empty>
          )
        }
      </Loaded>
    </Panel>
  );
}
