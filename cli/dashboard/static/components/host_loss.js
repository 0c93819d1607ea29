// Shows what would happen to each service if a host were lost.

import { useApi } from "../lib/api.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Card } from "./page.js";
import { Badge } from "./parts.js";
import { Table } from "./table.js";

const OUTCOMES = { continues: ["ok", "continues"], failover: ["neutral", "needs a failover"], blocked: ["warning", "cannot continue"] };

function Outcome({ outcome }) {
  const [tone, text] = OUTCOMES[outcome];
  return html`<${Badge} tone=${tone}>${text}<//>`;
}

const COLUMNS = [
  { title: "Service", sort: (each) => each.Name, cell: (each) => html`<a href=${href(`/services/${each.ServiceID}`)}>${each.Name}</a>` },
  { title: "Outcome", sort: (each) => each.Outcome, cell: (each) => html`<${Outcome} outcome=${each.Outcome} />` },
  { title: "Plan", cell: (each) => each.Text },
];

/** Returns a map from node id to the plan for that node's loss. The map is empty while the request fails. */
export function useLossPlans() {
  const { data, error } = useApi("/pyswarm/host-loss", { everyMs: 15000 });
  return new Map(((!error && data) || []).map((plan) => [plan.NodeID, plan]));
}

/** Renders a badge with the worst outcome in a node's loss plan. */
export function LossBadge({ plan }) {
  if (!plan) return "";
  const outcomes = plan.Services.map((each) => each.Outcome);
  if (plan.Quorum || plan.Domains.length) outcomes.push("blocked");
  return html`<${Outcome} outcome=${["blocked", "failover"].find((each) => outcomes.includes(each)) ?? "continues"} />`;
}

export const HostLoss = ({ plan }) => plan && html`
  <${Card} title=${plan.IsDown ? "Without this node" : "If this node is lost"}>
    <p>${plan.Summary}</p>
    ${plan.Quorum && html`<p>The swarm loses its quorum, as ${plan.Quorum.Cause}: ${plan.Quorum.Remedy}.</p>`}
    ${plan.Domains.map((name) => html`<p>${name} resolves to this host only: add a DNS record for each host, or use a load balancer.</p>`)}
    ${plan.Services.length > 0 && html`<${Table} label="services of the node" rows=${plan.Services} rowKey=${(each) => each.ServiceID} columns=${COLUMNS} />`}
  <//>`;
