import { Page } from "../kit";

export function Templates() {
  return <Page title="Templates" />;
}
