import { History } from "lucide-preact";
import { useState } from "preact/hooks";
import { api, useAccess, useQuery, type Event, type EventPage } from "../api";
import { dateTime, sentence } from "../format";
import { Badge, Button, Empty, Loaded, Page, Panel, SearchField, SelectField, Table, useSettled } from "../kit";
import { href, navigate, useParam } from "../router";
import { toneOfEvent } from "./containers/Activity";

const pageSize = 100;

const types = [
  { value: "", label: "All events" },
  { value: "container,task,backup,migration,failover,standby,plan,host,limit,events", label: "All but requests" },
  {
    value:
      "container.failed,container.restarted,task.failed,migration.failed,failover,standby.lagging,standby.copy-lost," +
      "standby.diverged,backup.failed,backup.overdue," +
      "plan.failed,host.down,host.unhealthy,host.short,limit,request.refused,request.failed,events",
    label: "Problems",
  },
  ...["container", "task", "backup", "migration", "failover", "standby", "plan", "host", "limit", "request"].map(
    (group) => ({
      value: group,
      label: sentence(group) + "s",
    }),
  ),
];

const periods = [
  { value: "", label: "Any time" },
  { value: "1h", label: "Last hour" },
  { value: "1d", label: "Last day" },
  { value: "7d", label: "Last week" },
];

export function Timeline() {
  const { cluster } = useAccess();
  const [[type, setType], [since, setSince]] = [useParam("type"), useParam("since")];
  const [[ct, setContainer], [user, setUser]] = [useParam("ct"), useParam("user")];
  const given = Object.entries({ type, since, ct: ct.trim(), user: user.trim() }).filter(([, value]) => value);
  const filter = useSettled(new URLSearchParams(given).toString());
  const offered = types.filter(({ value }) => cluster || !["host", "plan"].includes(value));
  if (!offered.some(({ value }) => value === type)) offered.push({ value: type, label: type });
  return (
    <Page title="Timeline" description="What happened, and who requested it. New events appear at the top.">
      <div class="row">
        <SearchField label="Container name or CTID" value={ct} onChange={setContainer} />
        <SearchField label="User" value={user} onChange={setUser} />
        <SelectField label="Type" hideLabel options={offered} value={type} onChange={setType} />
        <SelectField label="Period" hideLabel options={periods} value={since} onChange={setSince} />
        {given.length > 0 && (
          <Button kind="quiet" onClick={() => navigate(href("timeline"), { replace: true })}>
            Clear filters
          </Button>
        )}
      </div>
      <Events key={filter} filter={filter} />
    </Page>
  );
}

/** The message of an event, in which the container's name is a link. */
function Sentence({ event: { message, name, container } }: { event: Event }) {
  const at = name && container ? message.search(new RegExp(`\\b${name}\\b`)) : -1;
  if (at < 0) return <>{message}</>;
  return (
    <>
      {message.slice(0, at)}
      <a href={href("containers", container!)}>{name}</a>
      {message.slice(at + name!.length)}
    </>
  );
}

function Events({ filter }: { filter: string }) {
  const { cluster } = useAccess();
  const address = (before: number | "end") => `/v1/events?before=${before}&limit=${pageSize}&${filter}`;
  const query = useQuery<EventPage>(address("end"));
  // While the user reads older events, the list does not move. It would otherwise get a gap after a burst of events.
  const [held, hold] = useState<{ events: Event[]; more?: boolean }>();
  const nothing = <Empty icon={History} title={filter ? "No events match the filters" : "No events yet"} />;
  if (query.error?.code === "not_found") return <Panel flush>{nothing}</Panel>;

  const message = (e: Event) => (
    <>
      <p>
        <small class="only-phone">
          {dateTime(e.time)} · {e.type}
        </small>
        <Sentence event={e} /> {e.operation && cluster && <a href={href("plans", e.operation)}>details</a>}{" "}
        {e.count > 1 && <Badge>{e.count} times</Badge>}
      </p>
      {e.detail && <div class="muted">{e.detail}</div>}
    </>
  );
  return (
    <Loaded query={query}>
      {(newest) => {
        const { more, events } = held ?? { more: newest.more, events: newest.events ?? [] };
        const older = async () => {
          const page = await api.get<EventPage>(address(events[0].id));
          hold({ events: [...(page.events ?? []), ...events], more: page.more });
        };
        const behind = held && newest.events?.at(-1)?.id !== events.at(-1)?.id;
        return (
          <Panel
            flush
            actions={
              behind && (
                <Button small onClick={() => hold(undefined)}>
                  Show new events
                </Button>
              )
            }
          >
            <Table
              label="Events"
              rows={[...events].reverse()}
              rowKey={(e) => e.id}
              empty={nothing}
              columns={[
                {
                  title: "Time",
                  hide: "phone",
                  width: "1%",
                  cell: (e) => (
                    <time class="muted" dateTime={e.time}>
                      {dateTime(e.time)}
                    </time>
                  ),
                },
                {
                  title: "Type",
                  hide: "phone",
                  width: "1%",
                  cell: (e) => <Badge tone={toneOfEvent(e)}>{e.type}</Badge>,
                },
                { title: "Event", wrap: true, cell: message },
                cluster && { title: "Host", hide: "tablet", cell: (e) => e.host },
                {
                  title: "User",
                  hide: "phone",
                  cell: (e) => <span title={[e.request, e.address].filter(Boolean).join(" from ")}>{e.user}</span>,
                },
              ]}
            />
            {more && (
              <div class="panel-footer">
                <Button small task="Load older events" onClick={older}>
                  Show older events
                </Button>
              </div>
            )}
          </Panel>
        );
      }}
    </Loaded>
  );
}
