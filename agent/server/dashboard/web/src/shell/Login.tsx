import { useEffect, useState } from "preact/hooks";
import { APIError, request } from "../api/request";
import { logoutReason, setToken, token } from "../api/token";
import { Button, ErrorNotice, Loading, Notice, TextField } from "../kit";
import { href, navigate, useRoute } from "../router";
import { useStore } from "../store";
import { Logo } from "./Logo";

async function redeem(code: string) {
  const session = await request<{ token: string }>("POST", "/v1/sessions", { body: { code }, bearer: null });
  setToken(session.token, "session");
}

async function logInWithToken(bearer: string) {
  if (!/^[!-~]+$/.test(bearer)) throw new APIError("usage", "This is not an API token.", "Paste the token alone.");
  await request("GET", "/v1/whoami", { bearer });
  setToken(bearer, "api");
}

/** Redeems the code of a login link, or asks for an API token. */
export function Login() {
  const { segments, query } = useRoute();
  const code = segments[0] === "login" ? query.get("code") : null;
  const reason = useStore(logoutReason);
  const bearer = useStore(token);
  const [pasted, setPasted] = useState("");
  const [busy, setBusy] = useState<"link" | "token">();
  const [error, setError] = useState<unknown>();

  const attempt = async (kind: "link" | "token", login: Promise<void>) => {
    setBusy(kind);
    setError(undefined);
    try {
      await login;
      if (segments[0] === "login") navigate(href(), { replace: true });
    } catch (thrown) {
      setError(thrown);
    }
    setBusy(undefined);
  };
  useEffect(() => {
    document.title = "Log in · vzcluster";
    if (!code) return;
    navigate(href("login"), { replace: true }); // keeps the code out of the history
    void attempt("link", redeem(code));
  }, [code]);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    void attempt("token", logInWithToken(pasted.trim()));
  };

  return (
    <main class="login">
      <Logo />
      <div class="panel panel-body stack">
        <h1>Log in</h1>
        {code || busy === "link" ? (
          <Loading text="Logging in…" />
        ) : (
          <>
            {error ? <ErrorNotice error={error} /> : reason && <Notice>{reason}</Notice>}
            {bearer && <a href={href()}>Continue with your current login</a>}
            <p>Run this command on a host, or where you use the command line. Then open the link that it prints.</p>
            <div class="copy-text">
              <code>vzcluster ui</code>
            </div>
            <div class="divider">or</div>
            <form class="stack" onSubmit={submit}>
              <TextField
                label="API token"
                type="password"
                hint="The token is kept until you close this tab."
                required
                value={pasted}
                onChange={setPasted}
              />
              <Button submit kind="primary" busy={busy === "token"}>
                Log in
              </Button>
            </form>
          </>
        )}
      </div>
    </main>
  );
}
