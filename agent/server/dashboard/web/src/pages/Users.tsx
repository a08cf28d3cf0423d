import { KeyRound, Pencil, Plus, Users as UsersIcon } from "lucide-preact";
import { api, path, useAccess, useQuery, type APIToken, type Project, type User } from "../api";
import { dateTime } from "../format";
import { Badge, Button, confirm, CopyText, Dialog, Empty, FormDialog, Loaded, Notice, openDialog, Page } from "../kit";
import { Panel, SelectField, Table, TextField, Time, toast, useForm } from "../kit";
import { loginOf, PasswordButton } from "./account/admin";
import { LoginField, passwordHint } from "./account/LoginField";
import { DeleteButton } from "./resources/shared";

export function Users() {
  const me = useAccess();
  const users = useQuery<User[]>("/v1/users");
  const tokens = useQuery<APIToken[]>("/v1/api-tokens");
  const actions = (user: User) => (
    <>
      <Button
        small
        icon={KeyRound}
        label={`New token for ${user.name}`}
        onClick={() => openDialog(<TokenDialog user={user.name} />)}
      >
        <span class="hide-phone">New token</span>
      </Button>
      <span class="hide-phone">
        <PasswordButton user={user} />
      </span>
      <Button
        kind="quiet"
        small
        icon={Pencil}
        label={`Edit ${user.name}`}
        disabled={user.oidc}
        onClick={() => openDialog(<UserDialog user={user} />)}
      />
      <DeleteButton what="user" name={user.name} address={path`/v1/users/${user.name}`}>
        This revokes all API tokens and logins of {user.name}. The user's containers stay.
        {user.name === me.user && " You are logged in as this user, and will be logged out."}
      </DeleteButton>
    </>
  );
  const revoke = ({ id, user }: APIToken) =>
    confirm({
      title: `Revoke token ${id}?`,
      text:
        `Programs and browsers that use this token of ${user} lose their access. You cannot undo this.` +
        (id === me.token_id ? " You are logged in with it, and will be logged out." : ""),
      action: "Revoke token",
      danger: true,
      onSubmit: () => api.delete(path`/v1/api-tokens/${id}`).then(() => toast(`Revoked token ${id}.`)),
    });
  return (
    <Page
      title="Users"
      description="A user logs in with a password or an API token. The role says what the user may do."
      actions={
        <Button kind="primary" icon={Plus} onClick={() => openDialog(<UserDialog />)}>
          Create user
        </Button>
      }
    >
      <Panel flush>
        <Loaded query={users}>
          {(rows) => (
            <Table
              label="Users"
              rows={rows}
              rowKey={(user) => user.name}
              sortBy="Name"
              empty={
                <Empty icon={UsersIcon} title="No users">
                  Create one for each person or program that works with the cluster from another machine.
                </Empty>
              }
              columns={[
                { title: "Name", sort: (user) => user.name, cell: (user) => <strong>{user.name}</strong> },
                {
                  title: "Role",
                  sort: (user) => user.role,
                  cell: ({ role }) => <Badge tone={role === "admin" ? "info" : "neutral"}>{role}</Badge>,
                },
                {
                  title: "Project",
                  sort: (user) => user.project ?? "",
                  cell: (user) => user.project ?? <span class="muted">all</span>,
                },
                { title: "Login", hide: "phone", cell: loginOf },
                { title: "Created", hide: "phone", cell: (user) => <Time value={user.created} /> },
                { title: "Actions", actions: true, cell: actions },
              ]}
            />
          )}
        </Loaded>
      </Panel>
      <Panel title="API tokens and sessions" flush>
        <Loaded query={tokens}>
          {(rows) => (
            <Table
              label="API tokens"
              rows={rows}
              rowKey={(token) => token.id}
              sortBy="User"
              empty={<Empty icon={KeyRound} title="No API tokens" />}
              columns={[
                { title: "User", sort: (token) => token.user, cell: (token) => token.user },
                {
                  title: "ID",
                  cell: ({ id, session }) => (
                    <span class="status">
                      <code>{id}</code>
                      {id === me.token_id ? <Badge tone="info">this login</Badge> : session && <Badge>session</Badge>}
                    </span>
                  ),
                },
                { title: "Created", hide: "phone", cell: (token) => <Time value={token.created} /> },
                {
                  title: "Expires",
                  hide: "phone",
                  sort: (token) => Date.parse(token.expires),
                  cell: ({ expires }) =>
                    Date.parse(expires) < Date.now() ? <Badge tone="warn">expired</Badge> : <Time value={expires} />,
                },
                {
                  title: "Actions",
                  actions: true,
                  cell: (token) => (
                    <Button small label={`Revoke token ${token.id}`} onClick={() => revoke(token)}>
                      Revoke
                    </Button>
                  ),
                },
              ]}
            />
          )}
        </Loaded>
      </Panel>
    </Page>
  );
}

/** What each role may do in the whole cluster, and in a project. */
const roles: Record<string, [string, string]> = {
  viewer: ["Reads containers, hosts and settings.", "Reads the project's containers and volumes."],
  operator: [
    "Manages containers, volumes and templates, runs commands, and migrates and drains.",
    "Manages the project's containers and volumes, and runs commands.",
  ],
  admin: [
    "Does everything, which amounts to root on every host.",
    "Is an operator who also manages the project's templates.",
  ],
};

/** Creates a user, or changes its role and project. */
function UserDialog({ user }: { user?: User }) {
  const me = useAccess();
  const projects = useQuery<Project[]>("/v1/projects").data ?? [];
  const [form, bind] = useForm({
    name: user?.name ?? "",
    role: user?.role ?? "viewer",
    project: user?.project ?? "",
    password: "",
  });
  const { name, role, project, password } = form;
  const submit = async () => {
    await (user ? api.patch(path`/v1/users/${name}`, { role, project }) : api.post("/v1/users", form));
    toast(
      user ? `Changed user ${name}.` : `Created user ${name}.${password ? "" : " The user needs a token to log in."}`,
    );
  };
  return (
    <FormDialog
      title={user ? `Edit ${name}` : "Create a user"}
      task={`Save user ${form.name}`}
      action={user ? "Save" : "Create"}
      onSubmit={submit}
    >
      {!user && <TextField label="Name" required {...bind("name")} />}
      {!user && (
        <LoginField
          label="Password"
          hint={`${passwordHint} Leave it empty for a program that uses an API token.`}
          purpose="new-password"
          required={false}
          {...bind("password")}
        />
      )}
      <SelectField
        label="Project"
        options={[{ value: "", label: "All projects and the hosts" }, ...projects.map((p) => p.name)]}
        {...bind("project")}
      />
      <SelectField
        label="Role"
        options={["viewer", "user", "operator", "admin"]}
        hint={roles[role][project ? 1 : 0]}
        {...bind("role")}
      />
      {user?.name === me.user && (role !== "admin" || !!project) && (
        <Notice tone="warn">This is your own user. You will not be able to undo this change.</Notice>
      )}
    </FormDialog>
  );
}

function TokenDialog({ user }: { user: string }) {
  const [form, bind] = useForm({ ttl: "90d" });
  const submit = async () => {
    const { token, expires } = await api.post<APIToken>(path`/v1/users/${user}/tokens`, form);
    openDialog(
      <Dialog title={`API token of ${user}`}>
        <Notice tone="warn">Copy the token now. It cannot be shown again.</Notice>
        <CopyText text={token!} />
        <p class="muted">
          It works on the login page and with <code>vzcluster login</code>, until {dateTime(expires)}.
        </p>
      </Dialog>,
    );
  };
  const options = [1, 7, 30, 90, 365].map((days) => ({
    value: `${days}d`,
    label: days > 1 ? `${days} days` : "1 day",
  }));
  return (
    <FormDialog
      title={`New API token for ${user}`}
      task={`Create an API token for ${user}`}
      action="Create token"
      onSubmit={submit}
    >
      <SelectField label="Valid for" options={options} {...bind("ttl")} />
    </FormDialog>
  );
}
