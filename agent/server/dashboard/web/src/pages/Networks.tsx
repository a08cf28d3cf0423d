import { Page } from "../kit";

export function Networks() {
  return <Page title="Networks" />;
}
