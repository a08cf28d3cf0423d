import { Bell, Plus, Send } from "lucide-preact";
import { api, path, useQuery, type NotificationTarget, type NotificationTest } from "../api";
import { Badge, Button, Checkbox, Empty, FormDialog, Loaded, Notice, openDialog, Page, Panel } from "../kit";
import { SelectField, State, Table, TextArea, TextField, Time, toast, useForm } from "../kit";
import { DeleteButton } from "./resources/shared";

const collection = "/v1/notification-targets";

type Topic = NonNullable<NotificationTarget["topics"]>[number];

const topicLabels: Record<Topic, string> = {
  host: "Lost or unhealthy hosts",
  quorum: "Lost quorum",
  failover: "Failovers",
  unprotected: "Missing standbys",
  backup: "Failed or overdue backups",
  disk: "Full or failed host disks",
  "container-disk": "Full container disks",
  limit: "Limits of the cluster's size",
  container: "Failed containers",
};
const allTopics = Object.keys(topicLabels) as Topic[];
const defaultTopics: Topic[] = allTopics.filter((topic) => topic !== "container");

async function sendTest(name: string) {
  const { host } = await api.post<NotificationTest>(path`/v1/notification-targets/${name}/test`, {});
  toast(`Sent a test notification to ${name} from ${host}.`);
}

export function Notifications() {
  const targets = useQuery<NotificationTarget[]>(collection);
  const names = targets.data?.map((t) => t.name) ?? [];
  return (
    <Page
      title="Notifications"
      description="A target gets a mail or a webhook call when a problem begins, and when it ends."
      actions={
        <Button kind="primary" icon={Plus} onClick={() => openDialog(<AddDialog existing={names} />)}>
          Add target
        </Button>
      }
    >
      <Panel flush>
        <Loaded query={targets}>{(rows) => <Targets rows={rows} />}</Loaded>
      </Panel>
      <Problems targets={targets.data ?? []} />
    </Page>
  );
}

function Targets({ rows }: { rows: NotificationTarget[] }) {
  const actions = ({ name }: NotificationTarget) => (
    <>
      <Button small icon={Send} label={`Test ${name}`} onClick={() => sendTest(name)}>
        Test
      </Button>
      <DeleteButton what="target" name={name} address={path`/v1/notification-targets/${name}`}>
        It gets no more notifications, and the cluster forgets its settings.
      </DeleteButton>
    </>
  );
  const delivery = ({ error, delivered }: NotificationTarget) => {
    if (!error) return delivered ? <Time value={delivered} /> : <span class="muted">nothing to report yet</span>;
    return (
      <>
        <State state="failed" />
        <div class="muted">{error}</div>
      </>
    );
  };
  return (
    <Table
      label="Notification targets"
      rows={rows}
      rowKey={(t) => t.name}
      stacked
      empty={
        <Empty icon={Bell} title="No notification targets">
          Add one, so that you hear of a lost host, a failed backup, or a full disk.
        </Empty>
      }
      columns={[
        { title: "Name", cell: (t) => <strong>{t.name}</strong> },
        { title: "Sends", wrap: true, cell: (t) => (t.to ? `mail to ${t.to.join(", ")}` : "webhook") },
        {
          title: "Topics",
          wrap: true,
          cell: ({ topics }) => (String(topics) === String(defaultTopics) ? "default" : topics?.join(", ")),
        },
        { title: "Last delivery", wrap: true, cell: delivery },
        { title: "Actions", actions: true, cell: actions },
      ]}
    />
  );
}

/** Lists the problems that some target has been told about, or is owed. */
function Problems({ targets }: { targets: NotificationTarget[] }) {
  const all = targets.flatMap((t) => (t.problems ?? []).map((problem) => ({ ...problem, target: t.name })));
  const rows = [...new Map(all.map((problem) => [problem.key, problem])).values()];
  const told = ({ key }: { key: string }) => (
    <span class="labels">
      {all
        .filter((problem) => problem.key === key)
        .map(({ target, unsent }) => (
          <Badge key={target} tone={unsent ? "warn" : "neutral"}>
            {unsent ? `${target}: not yet` : target}
          </Badge>
        ))}
    </span>
  );
  return rows.length === 0 ? null : (
    <Panel flush title="Reported problems">
      <Table
        label="Reported problems"
        rows={rows}
        rowKey={(problem) => problem.key}
        stacked
        columns={[
          { title: "Problem", wrap: true, cell: (problem) => problem.summary },
          { title: "Since", cell: (problem) => <Time value={problem.since} /> },
          { title: "Sent to", wrap: true, cell: told },
        ]}
      />
    </Panel>
  );
}

function parseHeaders(text: string) {
  const lines = text.split("\n").filter((line) => line.trim());
  // The agent refuses the empty name that a line without a colon gets.
  const pairs = lines.map((line) => /^([^:]*):(.*)$/.exec(line)?.slice(1) ?? ["", ""]);
  return Object.fromEntries(pairs.map(([name, value]) => [name.trim(), value.trim()]));
}

function AddDialog({ existing }: { existing: string[] }) {
  const [form, bind] = useForm({ name: "", kind: "mail", topics: defaultTopics, ca_cert: "" });
  const [mail, bindMail] = useForm({ server: "", tls: "", from: "", to: "", user: "", password: "" });
  const [webhook, bindWebhook] = useForm({ url: "", headers: "", body: "" });
  const { kind, ...common } = form;
  const submit = async () => {
    const to = mail.to.split(/[\s,]+/).filter(Boolean);
    const settings =
      kind === "mail"
        ? { mail: { ...mail, server: mail.server.trim(), to } }
        : { webhook: { url: webhook.url.trim(), headers: parseHeaders(webhook.headers), body: webhook.body.trim() } };
    await api.post(collection, { ...common, ...settings });
    toast(`Added target ${form.name}. Send a test to check it.`);
  };
  const choose = (topic: Topic, on: boolean) =>
    bind("topics").onChange(allTopics.filter((t) => (t === topic ? on : form.topics.includes(t))));
  return (
    <FormDialog
      title="Add a notification target"
      task={`Add target ${form.name}`}
      action="Add"
      disabled={form.topics.length === 0}
      onSubmit={submit}
    >
      <div class="columns">
        <TextField label="Name" required {...bind("name")} />
        <SelectField label="Kind" options={["mail", "webhook"]} {...bind("kind")} />
      </div>
      {existing.includes(form.name) && <Notice tone="warn">This replaces all settings of {form.name}.</Notice>}
      {kind === "mail" ? (
        <>
          <div class="columns">
            <TextField label="SMTP server" required placeholder="mail.example.com:587" {...bindMail("server")} />
            <SelectField
              label="Encryption"
              options={[
                { value: "", label: "STARTTLS, or TLS on 465" },
                { value: "tls", label: "TLS" },
                { value: "none", label: "None" },
              ]}
              {...bindMail("tls")}
            />
          </div>
          <div class="columns">
            <TextField label="From" required placeholder="vz@example.com" {...bindMail("from")} />
            <TextField label="To" required hint="Separate addresses by commas." {...bindMail("to")} />
          </div>
          <div class="columns">
            <TextField label="User" placeholder="no login" {...bindMail("user")} />
            <TextField label="Password" type="password" hint="It is never shown again." {...bindMail("password")} />
          </div>
        </>
      ) : (
        <>
          <TextField
            label="URL"
            required
            hint="The URL, the headers, and the body are never shown again."
            {...bindWebhook("url")}
          />
          <TextArea label="Headers" hint="One NAME: VALUE per line." {...bindWebhook("headers")} />
          <TextArea
            label="Body"
            hint={'A Go template, such as {"text": {{json .Text}}}. The default is the whole notification as JSON.'}
            {...bindWebhook("body")}
          />
        </>
      )}
      <div class="columns" role="group" aria-label="Topics">
        {allTopics.map((topic) => (
          <Checkbox
            key={topic}
            label={topicLabels[topic]}
            value={form.topics.includes(topic)}
            onChange={(on) => choose(topic, on)}
          />
        ))}
      </div>
      <TextArea label="CA certificate" hint="Only for a server with a private CA." {...bind("ca_cert")} />
    </FormDialog>
  );
}
