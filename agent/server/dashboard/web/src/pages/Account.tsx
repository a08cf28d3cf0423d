import { KeyRound, Plus } from "lucide-preact";
import { api, APIError, path, useAccess, useQuery } from "../api";
import type { Account, APIToken, PasswordChanged, TOTPSeed } from "../api";
import { setDeviceKey } from "../api/token";
import { dateTime } from "../format";
import { Badge, Button, confirm, CopyText, Dialog, Empty, FormDialog, Loaded, Notice, openDialog, Page } from "../kit";
import { Panel, SelectField, Table, Time, toast, useForm } from "../kit";
import { LoginField, passwordHint } from "./account/LoginField";

export function AccountPage() {
  const me = useAccess();
  const query = useQuery<Account>("/v1/account");
  const where = me.project ? `project ${me.project}` : "the whole cluster";
  return (
    <Page title="Account" description={`You are ${me.user}, with the role ${me.role} in ${where}.`}>
      <Loaded query={query}>
        {(account) =>
          account.local ? (
            <Notice>
              You are logged in as a Unix user of a host, who has no password and no API tokens. Create a user on the
              page Users.
            </Notice>
          ) : (
            <>
              <Password account={account} />
              <Tokens account={account} />
            </>
          )
        }
      </Loaded>
    </Page>
  );
}

function Password({ account }: { account: Account }) {
  if (!account.has_password) {
    return (
      <Panel title="Password">
        <p>
          {account.oidc
            ? "You log in through your identity provider. Change your password and your second factor there."
            : "You have no password. An administrator can set your first one."}
        </p>
      </Panel>
    );
  }
  const on = account.has_totp;
  const toggle = async () =>
    openDialog(<TOTPDialog seed={on ? undefined : await api.post<TOTPSeed>("/v1/account/totp/seed")} />);
  return (
    <>
      <Panel
        title="Password"
        actions={<Button onClick={() => openDialog(<PasswordDialog user={account.name} />)}>Change password</Button>}
      >
        <p>A new password ends your other sessions. Your API tokens stay valid.</p>
      </Panel>
      <Panel
        title="Two-factor authentication"
        actions={<Button onClick={toggle}>{on ? "Turn off TOTP" : "Turn on TOTP"}</Button>}
      >
        <p>
          <Badge tone={on ? "good" : "neutral"}>{on ? "on" : "off"}</Badge> With TOTP, each login with your password
          also needs a code from an authenticator app.
        </p>
      </Panel>
    </>
  );
}

function PasswordDialog({ user }: { user: string }) {
  const [form, bind] = useForm({ old: "", new: "", again: "" });
  const submit = async () => {
    if (form.new !== form.again) throw new APIError("usage", "The two new passwords differ.");
    const changed = await api.post<PasswordChanged>("/v1/account/password", { old: form.old, new: form.new });
    setDeviceKey(user, changed.device_key);
    toast("Changed your password.");
  };
  return (
    <FormDialog title="Change your password" action="Change password" onSubmit={submit}>
      <LoginField label="Current password" purpose="current-password" {...bind("old")} />
      <LoginField label="New password" hint={passwordHint} purpose="new-password" {...bind("new")} />
      <LoginField label="Repeat the new password" purpose="new-password" {...bind("again")} />
    </FormDialog>
  );
}

/** Turns TOTP on with a seed, or off without one. */
function TOTPDialog({ seed }: { seed?: TOTPSeed }) {
  const [form, bind] = useForm({ password: "", code: "" });
  const word = seed ? "on" : "off";
  const submit = async () => {
    await api.post("/v1/account/totp", { ...form, seed: seed?.seed });
    toast(`Turned ${word} TOTP.`);
  };
  return (
    <FormDialog title={`Turn ${word} TOTP`} action={`Turn ${word}`} danger={!seed} onSubmit={submit}>
      {seed && (
        <>
          <p>Scan this code with your authenticator app, or enter the seed below. Neither can be shown again.</p>
          <img class="qr-code" alt="QR code of the seed" src={`data:image/png;base64,${seed.qr}`} />
          <CopyText text={seed.seed} />
        </>
      )}
      <LoginField label="Password" purpose="current-password" {...bind("password")} />
      <LoginField label="Code" hint="The six digits that the app shows." purpose="one-time-code" {...bind("code")} />
    </FormDialog>
  );
}

function Tokens({ account }: { account: Account }) {
  const current = useAccess().token_id;
  const revoke = ({ id }: APIToken) =>
    confirm({
      title: `Revoke token ${id}?`,
      text:
        "Programs and browsers that use it lose their access. You cannot undo this." +
        (id === current ? " You are logged in with it, and will be logged out." : ""),
      action: "Revoke token",
      danger: true,
      onSubmit: () => api.delete(path`/v1/account/tokens/${id}`).then(() => toast(`Revoked token ${id}.`)),
    });
  const create = (
    <Button icon={Plus} onClick={() => openDialog(<TokenDialog limit={account.token_limit!} />)}>
      New token
    </Button>
  );
  return (
    <Panel title="API tokens and sessions" actions={create} flush>
      <Table
        label="Your API tokens"
        rows={account.tokens ?? []}
        rowKey={(token) => token.id}
        empty={<Empty icon={KeyRound} title="No API tokens" />}
        columns={[
          {
            title: "ID",
            cell: ({ id, session }) => (
              <span class="status">
                <code>{id}</code>
                {id === current ? <Badge tone="info">this login</Badge> : session && <Badge>session</Badge>}
              </span>
            ),
          },
          { title: "Created", hide: "phone", cell: (token) => <Time value={token.created} /> },
          { title: "Expires", hide: "phone", cell: (token) => <Time value={token.expires} /> },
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
    </Panel>
  );
}

function TokenDialog({ limit }: { limit: string }) {
  const most = Math.round((Date.parse(limit) - Date.now()) / 3_600_000) / 24; // in days
  const options = [1, 7, 30, 90, 365]
    .filter((days) => days <= most)
    .map((days) => ({ value: `${days}d`, label: days > 1 ? `${days} days` : "1 day" }));
  const [{ ttl }, bind] = useForm({ ttl: options.slice(0, 4).pop()?.value ?? "" });
  const submit = async () => {
    const { token, expires } = await api.post<APIToken>("/v1/account/tokens", { ttl: ttl || undefined });
    openDialog(
      <Dialog title="Your new API token">
        <Notice tone="warn">Copy the token now. It cannot be shown again.</Notice>
        <CopyText text={token!} />
        <p class="muted">It is valid until {dateTime(expires)}.</p>
      </Dialog>,
    );
  };
  return (
    <FormDialog title="New API token" task="Create an API token" action="Create token" onSubmit={submit}>
      {ttl ? (
        <SelectField label="Valid for" hint="The token has your role." options={options} {...bind("ttl")} />
      ) : (
        <p>The token ends with this session. For a longer one, log in with a password, or ask an administrator.</p>
      )}
    </FormDialog>
  );
}
