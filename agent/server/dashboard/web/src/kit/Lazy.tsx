import type { ComponentType } from "preact";
import { useEffect, useState } from "preact/hooks";
import { APIError } from "../api";
import { ErrorState, Loading } from "./States";

/** Returns a component whose code is downloaded when it first appears. */
export function lazy<P extends object>(load: () => Promise<ComponentType<P>>): ComponentType<P> {
  let Component: ComponentType<P> | undefined;
  return (props) => {
    const [state, setState] = useState<"loading" | "loaded" | "failed">("loading");
    useEffect(() => {
      load().then(
        (loaded) => {
          Component = loaded;
          setState("loaded");
        },
        () => setState("failed"),
      );
    }, []);
    if (Component) return <Component {...props} />;
    if (state !== "failed") return <Loading />;
    const error = new APIError(
      "failed",
      "This part of the dashboard failed to load",
      "The agent may have a new version.",
    );
    return <ErrorState error={error} retry={() => location.reload()} />;
  };
}
