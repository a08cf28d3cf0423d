import { History } from "lucide-preact";
import { path, useQuery, type Container, type Event, type EventPage } from "../../api";
import { dateTime } from "../../format";
import { Empty, Loaded, Panel, State, Table, Time, type Tone } from "../../kit";
import { href } from "../../router";

export function toneOfEvent({ type }: Event): Tone {
  if (/\.(failed|down|lost|copy-lost|blocked|diverged)$/.test(type)) return "bad";
  if (/\.(refused|hit|lagging|aborted|unhealthy|restarted|paused)$|^failover/.test(type)) return "warn";
  if (/\.(done|ready|up|joined)$|^container\.started/.test(type)) return "good";
  return /^(migration|plan)/.test(type) ? "info" : "neutral";
}

const newestFirst = (page: EventPage) => [...(page.events ?? [])].reverse();
const noEvents = <Empty icon={History} title="No events yet" />;

/** The newest events of the cluster, without the records of requests. */
export function RecentActivity() {
  const types = "container,task,migration,failover,standby,plan,host,limit";
  const query = useQuery<EventPage>(`/v1/events?before=end&limit=7&type=${types}`);
  const item = (event: Event) => (
    <li key={event.id} class="activity">
      <span class={`dot ${toneOfEvent(event)}`} />
      <span class="grow">{event.message}</span>
      <small>
        <Time value={event.time} />
      </small>
    </li>
  );
  return (
    <Panel title="Recent activity" actions={<a href={href("timeline")}>Timeline</a>} flush>
      <Loaded query={query}>
        {(page) => (page.events?.length ? <ul class="list">{newestFirst(page).map(item)}</ul> : noEvents)}
      </Loaded>
    </Panel>
  );
}

export function ContainerEvents({ container }: { container: Container }) {
  const query = useQuery<EventPage>(path`/v1/events?before=end&limit=100&ct=${container.id}`);
  const older = query.data?.more && <a href={href("timeline") + path`?ct=${container.id}`}>Older events</a>;
  return (
    <Panel title="Events" actions={older} flush>
      <Loaded query={query}>
        {(page) => (
          <Table
            label="Events"
            rows={newestFirst(page)}
            rowKey={(e) => e.id}
            empty={noEvents}
            columns={[
              { title: "Time", width: "1%", hide: "phone", cell: (e) => <span class="muted">{dateTime(e.time)}</span> },
              {
                title: "Type",
                width: "1%",
                hide: "phone",
                cell: (e) => <State state={e.type} tone={toneOfEvent(e)} />,
              },
              {
                title: "Event",
                wrap: true,
                cell: (e) => (
                  <>
                    {e.message} {e.count > 1 && `(${e.count} times) `}
                    {e.detail && (
                      <p>
                        <small>{e.detail}</small>
                      </p>
                    )}
                  </>
                ),
              },
              { title: "Age", width: "1%", align: "right", cell: (e) => <Time value={e.time} /> },
              { title: "User", hide: "phone", cell: (e) => e.user },
            ]}
          />
        )}
      </Loaded>
    </Panel>
  );
}
