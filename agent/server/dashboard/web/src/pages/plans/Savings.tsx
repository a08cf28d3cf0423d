import { useQuery, type Footprint, type Savings } from "../../api";
import { count } from "../../format";
import { CopyText, Panel, Stat } from "../../kit";

/** The leader plans two consolidations for each request, so the page must not ask after every event. */
const rarely = { every: 600_000, timerOnly: true };

const watts = (n: number) => `${n.toLocaleString("en")} W`;

function Result({ label, footprint }: { label: string; footprint: Footprint }) {
  return (
    <Stat label={label} value={count(footprint.hosts, "host")}>
      {footprint.watts ? watts(footprint.watts) : "No power draw is set"}
    </Stat>
  );
}

/** Says what reserving by demand would save. It shows nothing if the cluster does that already, or is empty. */
export function SavingsPanel() {
  const { by_limits: limits, by_demand: demand, unmeasured } = useQuery<Savings>("/v1/savings", rarely).data ?? {};
  if (!limits || !demand) return null;
  const savedHosts = Math.max(limits.hosts - demand.hosts, 0);
  const savedWatts = Math.max((limits.watts ?? 0) - (demand.watts ?? 0), 0);
  return (
    <Panel title="What reserving by demand would save">
      <p class="muted">
        Containers reserve their limits now. They could reserve their measured use with a margin instead. These hosts
        would be in use after a consolidation.
        {!!unmeasured && ` The demand of ${count(unmeasured, "container")} is not measured yet, so the limits count.`}
      </p>
      <div class="stats">
        <Result label="By limits" footprint={limits} />
        <Result label="By demand" footprint={demand} />
        <Stat label="Saved" value={count(savedHosts, "host")}>
          {savedWatts > 0 && watts(savedWatts)}
        </Stat>
      </div>
      {savedHosts + savedWatts > 0 && <CopyText text="vzcluster settings set --reserve-by demand" />}
    </Panel>
  );
}
