import { Page } from "../kit";

export function HighAvailability() {
  return <Page title="High availability" />;
}
