// What an administrator does to the logins of other users.
import { LockKeyhole } from "lucide-preact";
import { api, path, type User } from "../../api";
import { Button, FormDialog, openDialog, SelectField, toast, useForm } from "../../kit";
import { LoginField, passwordHint } from "./LoginField";

export const loginOf = (user: User) =>
  user.oidc ? "identity provider" : user.has_totp ? "password and TOTP" : user.has_password ? "password" : "API token";

export function PasswordButton({ user }: { user: User }) {
  return (
    <Button
      kind="quiet"
      small
      icon={LockKeyhole}
      label={`Password of ${user.name}`}
      disabled={user.oidc}
      onClick={() => openDialog(<PasswordDialog user={user} />)}
    />
  );
}

function PasswordDialog({ user }: { user: User }) {
  const [{ change, password }, bind] = useForm({ change: "set", password: "" });
  const submit = async () => {
    if (change === "set") await api.post(path`/v1/users/${user.name}/password`, { password });
    else await api.delete(path`/v1/users/${user.name}/${change}`);
    toast(`Changed the login of ${user.name}.`);
  };
  const options = [
    { value: "set", label: "Set a new password" },
    { value: "totp", label: "Turn off TOTP", disabled: !user.has_totp },
    { value: "password", label: "Remove the password and TOTP" },
  ];
  return (
    <FormDialog title={`Password of ${user.name}`} action="Save" onSubmit={submit}>
      {user.has_password && <SelectField label="Change" options={options} {...bind("change")} />}
      {change === "set" && (
        <LoginField label="New password" hint={passwordHint} purpose="new-password" {...bind("password")} />
      )}
      <p class="muted">This ends the user's sessions. API tokens stay valid.</p>
    </FormDialog>
  );
}
