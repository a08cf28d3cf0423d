import { Page } from "../kit";

export function Timeline() {
  return <Page title="Timeline" />;
}
