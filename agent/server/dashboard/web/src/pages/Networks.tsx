import { Network as NetworkIcon, Plus } from "lucide-preact";
import { api, useAccess, useQuery, useStatus, type Network as NetworkRequest } from "../api";
import { none } from "../format";
import { Badge, Button, Checkbox, Empty, FormDialog, Loaded, openDialog, Page, Panel, SelectField } from "../kit";
import { Table, TextField, toast, useForm } from "../kit";
import { addressOf, DeleteButton, keyOf, nameColumn, projectColumn, ProjectField, UsedBy } from "./resources/shared";

// The schema also describes the request, so all its fields are optional.
type Network = NetworkRequest & { name: string; project: string };

const kinds = {
  overlay: { label: "Overlay", hint: "A private network across all hosts, with VXLAN." },
  vlan: { label: "VLAN", hint: "A tagged VLAN on the hosts' uplinks." },
  bridge: { label: "Bridge", hint: "A bridge that you have created on every host." },
  routed: { label: "Routed", hint: "Single addresses from outside the LAN's subnet, which each host routes." },
};
type Kind = keyof typeof kinds;

export function Networks() {
  const { admin } = useAccess();
  const query = useQuery<Network[]>("/v1/networks");
  const containers = useStatus().data?.containers ?? [];
  // A project's own network hides the default project's network of the same name.
  const usable = (n: Network, project: string) =>
    n.project === project ||
    (n.project === "default" && !query.data!.some((own) => own.project === project && own.name === n.name));
  const users = (n: Network) =>
    containers.filter(
      (c) => usable(n, c.project) && [c, ...(c.nic ?? [])].some(({ network }) => (network || "default") === n.name),
    );
  const pools = (n: Network, text: (pool: NonNullable<Network["pools"]>[number]) => string | undefined) =>
    n.pools?.length ? n.pools.map((pool) => <div class="mono">{text(pool)}</div>) : none;
  const create = admin && (
    <Button kind="primary" icon={Plus} onClick={() => openDialog(<CreateDialog />)}>
      Create network
    </Button>
  );
  return (
    <Page title="Networks" description="A container keeps its addresses when it migrates." actions={create}>
      <Loaded query={query}>
        {(networks) => (
          <Panel flush>
            <Table
              label="Networks"
              stacked
              rows={networks}
              rowKey={keyOf}
              sortBy="Name"
              empty={<Empty icon={NetworkIcon} title="No networks" />}
              columns={[
                nameColumn,
                projectColumn(networks),
                {
                  title: "Type",
                  sort: (n) => n.kind ?? "",
                  cell: (n) => (
                    <span class="status">
                      {kinds[n.kind as Kind]?.label ?? "LAN"} {n.vlan || n.bridge}
                      {n.nat && <Badge>NAT</Badge>}
                      {n.encrypted && <Badge>Encrypted</Badge>}
                    </span>
                  ),
                },
                { title: "Subnet", cell: (n) => pools(n, (p) => p.prefix) },
                { title: "Addresses", hide: "tablet", cell: (n) => pools(n, (p) => `${p.first} – ${p.last}`) },
                { title: "Gateway", hide: "phone", cell: (n) => pools(n, (p) => p.gateway || none) },
                { title: "Used by", hide: "phone", cell: (n) => <UsedBy containers={users(n)} /> },
                admin && {
                  title: "Actions",
                  actions: true,
                  cell: (n) =>
                    keyOf(n) !== "default/default" && (
                      <DeleteButton what="network" name={n.name} address={addressOf("networks", n)}>
                        This deletes the network and its address pools. The cluster refuses this while a container is in
                        the network, also in the trash.
                      </DeleteButton>
                    ),
                },
              ]}
            />
          </Panel>
        )}
      </Loaded>
    </Page>
  );
}

function CreateDialog() {
  const initial = { name: "", project: "default", vlan: "", bridge: "", prefix: "", gateway: "", nat: true };
  const [form, bind] = useForm({ ...initial, encrypted: false, kind: "overlay" as Kind });
  const { name, project, kind, prefix } = form;
  const submit = async () => {
    await api.post("/v1/networks", {
      name,
      project,
      kind,
      vlan: kind === "vlan" ? Number(form.vlan) : undefined,
      bridge: kind === "bridge" ? form.bridge : undefined,
      nat: kind === "overlay" && form.nat,
      encrypted: kind === "overlay" && form.encrypted,
      pools: [{ prefix, gateway: kind === "routed" ? "" : form.gateway }],
    });
    toast(`Created network ${name}.`);
  };
  const options = Object.entries(kinds).map(([value, { label }]) => ({ value: value as Kind, label }));
  return (
    <FormDialog title="Create a network" task={`Create network ${form.name}`} action="Create" onSubmit={submit}>
      <TextField label="Name" required {...bind("name")} />
      <ProjectField {...bind("project")} />
      <SelectField label="Type" options={options} hint={kinds[kind].hint} {...bind("kind")} />
      {kind === "vlan" && <TextField label="VLAN ID" numeric required placeholder="1 to 4094" {...bind("vlan")} />}
      {kind === "bridge" && <TextField label="Bridge" required placeholder="br1" {...bind("bridge")} />}
      <div class="columns">
        <TextField label="Subnet" required placeholder="10.9.0.0/24" hint="IPv4 or IPv6" {...bind("prefix")} />
        {kind !== "routed" && <TextField label="Gateway" hint="Optional" {...bind("gateway")} />}
      </div>
      {kind === "overlay" && <Checkbox label="NAT" hint="Containers reach what their host reaches." {...bind("nat")} />}
      {kind === "overlay" && <Checkbox label="Encrypt" hint="All hosts need WireGuard." {...bind("encrypted")} />}
    </FormDialog>
  );
}
