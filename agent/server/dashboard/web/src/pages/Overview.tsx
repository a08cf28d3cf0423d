import { Page } from "../kit";

export function Overview() {
  return <Page title="Overview" />;
}
