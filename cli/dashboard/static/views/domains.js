// The domains of services, their certificates, and their DNS zones.

import { Action } from "../components/action.js";
import { Card, Empty, Loaded, Page } from "../components/page.js";
import { Ago, Badge, Command } from "../components/parts.js";
import { compare, Table } from "../components/table.js";
import { Zones } from "../components/zones.js";
import { post, useApi } from "../lib/api.js";
import { command, sentenceCase } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html, useStylesheet } from "../lib/ui.js";

/** The tone of each state of a domain. The order, with the worst state first, also sorts the table. */
const TONES = { unavailable: "error", failed: "error", pending: "busy", warning: "warning", closed: "warning", ready: "ok" };
const rank = (domain) => Object.keys(TONES).indexOf(domain.State);
const ISSUERS = { swarm: "the swarm's own CA", acme: "ACME", secret: "from a secret" };

const Problem = ({ problem: { Text, Detail, Hint, Due } }) => html`
  <div class="domain-problem">
    <p>${sentenceCase(Text)}</p>
    ${Detail && html`<pre>${Detail}</pre>`}
    ${(Hint || Due) && html`<p class="muted">${Hint && `${sentenceCase(Hint).replace(/\.$/, "")}. `}${Due && html`Next attempt <${Ago} time=${Due} />.`}</p>`}
  </div>`;

const Renew = ({ domain: { Name, Issuer } }) => html`
  <${Action} label="Renew" title="Renew the certificate of ${Name}" command=${command("pyswarm", "domain", "renew", Name)}
    disabled=${Issuer === "secret" && "This certificate comes from a secret: update that"} done="A new certificate has been requested."
    run=${() => post("/pyswarm/domains/renew", { query: { name: Name } })}>
    <p>Certificates are renewed automatically. This gets a new one now, or retries after a failure. Public CAs limit how often a name can be renewed.</p>
  <//>`;

const COLUMNS = [
  { title: "Domain", sort: (domain) => domain.Name, cell: (domain) => html`<strong>${domain.Name}</strong>${domain.Path}` },
  {
    title: "State",
    sort: rank,
    cell: (domain) => html`<${Badge} tone=${TONES[domain.State]}>${domain.State}<//>${domain.Problems.map((problem) => html`<${Problem} problem=${problem} />`)}`,
  },
  {
    title: "Service",
    wide: true,
    sort: (domain) => domain.ServiceName,
    cell: (domain) => !domain.ServiceID ? "–" : html`<a href=${href(`/services/${domain.ServiceID}`)}>${domain.ServiceName}</a><span class="muted">${domain.Ports.length > 0 && `:${domain.Ports.join(", ")}`}</span>`,
  },
  {
    title: "Issuer",
    wide: true,
    sort: (domain) => domain.IssuerName,
    cell: ({ Issuer, IssuerName }) => (Issuer ? html`${IssuerName}<br /><span class="muted">${ISSUERS[Issuer]}</span>` : "–"),
  },
  { title: "Expires", sort: (domain) => Date.parse(domain.NotAfter) || null, cell: (domain) => html`<${Ago} time=${domain.NotAfter} />` },
  { title: "Action", cell: (domain) => html`<${Renew} domain=${domain} />` },
];

export function Domains() {
  useStylesheet("views/domains.css");
  // The list is polled often, as changes of certificates cause no events.
  const result = useApi("/pyswarm/domains", { on: ["service", "task", "secret"], everyMs: 5000 });
  return html`
    <${Page} title="Domains">
      <${Loaded} result=${result}>${(domains) => html`
        <${Card} flush>
          <div class="domains">
            <${Table} label="domains" columns=${COLUMNS} rows=${domains.toSorted((a, b) => rank(a) - rank(b) || compare(a.Name, b.Name))}
              rowKey=${(domain) => `${domain.Name}${domain.Path} ${domain.ServiceID}`}
              search=${(domain) => `${domain.Name}${domain.Path} ${domain.ServiceName} ${domain.State} ${domain.IssuerName}`}
              empty=${html`
                <${Empty} title="No domains" command="pyswarm service update --domain-add shop.example.org SERVICE">
                  Give a service a domain, and every node serves it over HTTPS, with a certificate that renews itself.
                <//>`} />
          </div>
        <//>
        ${domains.some((domain) => domain.Issuer === "swarm") && html`
          <p class="muted">Browsers accept certificates of the swarm's own CA once they trust its root:</p>
          <${Command} text="pyswarm domain ca > swarm-ca.crt" />`}`}
      <//>
      <${Zones} />
    <//>`;
}
