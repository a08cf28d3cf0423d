import { useEffect, useState } from "preact/hooks";
import * as login from "../api/login";
import type { APIError } from "../api/request";
import { logoutReason, token } from "../api/token";
import { Button, ErrorNotice, Loading, Notice, TextField, useForm } from "../kit";
import { LoginField } from "../pages/account/LoginField";
import { href, navigate, useRoute } from "../router";
import { useStore } from "../store";
import { Logo } from "./Logo";

/** Finishes a login that a link or the identity provider has begun, or asks for a password or an API token. */
export function Login() {
  const { segments, query } = useRoute();
  const link = segments[0] === "login" ? query.get("code") : null;
  const reason = useStore(logoutReason);
  const bearer = useStore(token);
  const [form, bind] = useForm({ user: "", password: "", code: "", token: "" });
  const [step, setStep] = useState<"password" | "code" | "token">("password");
  const [provider, setProvider] = useState<string>();
  const [busy, setBusy] = useState<"arriving" | "form" | "provider">();
  const [error, setError] = useState<unknown>();

  /** Runs a login, which may return the page to show next. */
  const attempt = async (kind: typeof busy, run: Promise<string | void>) => {
    setBusy(kind);
    setError(undefined);
    try {
      const page = (await run) || location.hash;
      if (kind !== "provider") navigate(!page || page.startsWith(href("login")) ? href() : page, { replace: true });
    } catch (thrown) {
      if ((thrown as APIError).code === "totp_required") setStep("code");
      else setError(thrown);
      bind("code").onChange("");
    }
    setBusy(undefined);
  };
  useEffect(() => {
    document.title = "Log in · vzcluster";
    if (login.isProviderAnswer()) void attempt("arriving", login.finishProviderLogin());
    login.loginMethods().then(
      (methods) => setProvider(methods.oidc),
      () => {}, // a login reports the same failure
    );
  }, []);
  useEffect(() => {
    if (!link) return;
    navigate(href("login"), { replace: true }); // keeps the code out of the history
    void attempt("arriving", login.logInWithLink(link));
  }, [link]);
  const submit = (event: SubmitEvent) => {
    event.preventDefault();
    if (busy) return;
    void attempt(
      "form",
      step === "token"
        ? login.logInWithToken(form.token.trim())
        : login.logInWithPassword(form.user.trim().toLowerCase(), form.password, step === "code" ? form.code : ""),
    );
  };
  const switchTo = (next: typeof step) => () => {
    setError(undefined);
    setStep(next);
  };

  return (
    <main class="login">
      <Logo />
      <div class="panel panel-body stack">
        <h1>Log in</h1>
        {link || login.isProviderAnswer() || busy === "arriving" ? (
          <Loading text="Logging in…" />
        ) : (
          <>
            {error ? <ErrorNotice error={error} /> : reason && <Notice>{reason}</Notice>}
            {bearer && <a href={href()}>Continue with your current login</a>}
            {provider && step === "password" && (
              <>
                <Button busy={busy === "provider"} onClick={() => void attempt("provider", login.startProviderLogin())}>
                  Log in with {provider}
                </Button>
                <div class="divider">or</div>
              </>
            )}
            <form key={step} class="stack" onSubmit={submit}>
              {step === "password" && (
                <>
                  <LoginField label="User" purpose="username" focus {...bind("user")} />
                  <LoginField label="Password" purpose="current-password" {...bind("password")} />
                </>
              )}
              {step === "code" && (
                <LoginField
                  label="Code"
                  hint={`The six digits that your authenticator app shows for ${form.user}.`}
                  purpose="one-time-code"
                  focus
                  {...bind("code")}
                />
              )}
              {step === "token" && <TextField label="API token" type="password" required {...bind("token")} />}
              <Button submit kind="primary" busy={busy === "form"}>
                Log in
              </Button>
            </form>
            <Button kind="quiet" onClick={switchTo(step === "password" ? "token" : "password")}>
              {{ password: "Use an API token", code: "Back", token: "Use a password" }[step]}
            </Button>
          </>
        )}
      </div>
      <p class="muted">
        On the command line, <code>vzcluster ui</code> prints a login link.
      </p>
    </main>
  );
}
