import { Plus, Server } from "lucide-preact";
import { api, useAccess, useStatus, type Host, type TokenReply } from "../api";
import { dateTime } from "../format";
import { Button, Checkbox, CopyText, Dialog, Empty, Loaded, openDialog, Page, Panel, Table, useForm } from "../kit";
import { useRoute } from "../router";
import { HostPage } from "./hosts/HostPage";
import { conditionOf, Gauges, HostActions, HostLink, HostState, roleOf } from "./hosts/shared";

export function Hosts() {
  const [, name] = useRoute().segments;
  return name ? <HostPage name={name} /> : <HostList />;
}

function HostList() {
  const { admin, operate } = useAccess();
  const query = useStatus();
  const member = query.data?.hosts?.find((h) => h.leader);
  const add = async () => {
    const token = await api.post<TokenReply>("/v1/tokens", {});
    openDialog(<JoinDialog address={member!.address} token={token} />);
  };
  const gauges = (title: string, resource: "ram" | "cpus" | "disk", hide?: "phone" | "tablet") => ({
    title,
    hide,
    width: "15%",
    cell: (h: Host) => !h.witness && <Gauges compact host={h} resource={resource} />,
  });
  return (
    <Page
      title="Hosts"
      description="The bars show what containers really use, and what containers and standbys reserve."
      actions={
        admin && (
          <Button kind="primary" icon={Plus} task="Create a join token" disabled={!member} onClick={add}>
            Add host
          </Button>
        )
      }
    >
      <Loaded query={query}>
        {({ hosts, upgrade }) => (
          <Panel flush>
            <Table
              label="Hosts"
              rows={hosts ?? []}
              rowKey={(h) => h.name}
              sortBy="Name"
              empty={<Empty icon={Server} title="No hosts" />}
              columns={[
                { title: "Name", sort: (h) => h.name, cell: (h) => <HostLink name={h.name} /> },
                { title: "State", sort: conditionOf, cell: (h) => <HostState host={h} /> },
                { title: "Role", hide: "phone", sort: roleOf, cell: roleOf },
                !!upgrade && { title: "Version", sort: (h) => h.version ?? "", cell: (h) => h.version },
                { title: "Containers", hide: "phone", sort: (h) => h.containers, cell: (h) => h.containers },
                gauges("Memory", "ram"),
                gauges("CPU", "cpus", "phone"),
                gauges("Disk", "disk", "tablet"),
                operate && {
                  title: "Actions",
                  actions: true,
                  hide: "phone",
                  cell: (h) => <HostActions small host={h} />,
                },
              ]}
            />
          </Panel>
        )}
      </Loaded>
    </Page>
  );
}

function JoinDialog({ address, token }: { address: string; token: TokenReply }) {
  const [{ witness }, bind] = useForm({ witness: false });
  return (
    <Dialog title="Add a host">
      <p>Install the vzcluster package on the new machine, and run this command there as root:</p>
      <CopyText text={`vzcluster join ${address} --token ${token.token}${witness ? " --witness" : ""}`} />
      <Checkbox label="Join as a witness" hint="A witness only votes. It runs no containers." {...bind("witness")} />
      <p class="muted">The join token admits one host, until {dateTime(token.expires)}. It cannot be shown again.</p>
    </Dialog>
  );
}
