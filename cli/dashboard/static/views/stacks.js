// The views of the list of stacks and of a single stack. A stack consists of the services that have its label.

import { Canaries } from "../components/canaries.js";
import { DrillResult, useDrills } from "../components/drills.js";
import { History } from "../components/history.js";
import { Card, Empty, Loaded, Page } from "../components/page.js";
import { UsagePlots } from "../components/plot.js";
import { Problems, useProblems } from "../components/problems.js";
import { ProjectData, useProjectData } from "../components/project_data.js";
import { nameOf, ServiceTable, STACK_LABEL, stackHref, stackOf, TaskCount, useServices, useUsageColumns } from "../components/services.js";
import { rankOf, StandingBadge, StandingCell, useStandings } from "../components/standing.js";
import { compare, Table } from "../components/table.js";
import { may, useApi, useSession } from "../lib/api.js";
import { count } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";

/** Links to the projects that have left data, and are not among the `deployed` stacks. */
function RemovedProjects({ deployed }) {
  const path = may(useSession(), "operator") ? "/pyswarm/projects/with-data" : null;
  const names = useApi(path, { on: (event) => event.Type === "service" && event.Action === "remove" }).data?.filter((name) => !deployed.has(name));
  return names?.length > 0 && html`
    <${Card} title="Removed projects that have left data">
      <p class="chips">${names.map((name) => html`<a key=${name} href=${stackHref(name)}>${name}</a>`)}</p>
    <//>`;
}

export function Stacks() {
  const result = useServices({ label: { [STACK_LABEL]: true } });
  const drills = useDrills();
  const standings = useStandings().Stacks;
  const stacks = new Map();
  for (const service of result.data?.filter(stackOf) ?? []) {
    const name = stackOf(service);
    if (!stacks.has(name)) stacks.set(name, { name, services: [] });
    stacks.get(name).services.push(service);
  }
  const columns = [
    { title: "Name", sort: (stack) => stack.name, cell: ({ name }) => html`<a href=${stackHref(name)}>${name}</a>` },
    { title: "State", sort: ({ name }) => rankOf(standings[name]?.Standing), cell: ({ name }) => html`<${StandingCell} standing=${standings[name]?.Standing} />` },
    { title: "Tasks", cell: ({ name }) => html`<${TaskCount} tasks=${standings[name]?.Tasks} />` },
    { title: "Services", numeric: true, wide: true, sort: ({ services }) => services.length, cell: ({ services }) => count(services.length) },
    ...(drills.size ? [{ title: "Last drill", wide: true, cell: ({ name }) => html`<${DrillResult} drill=${drills.get(name)} />` }] : []),
    ...useUsageColumns((stack) => stack.services),
  ];
  return html`
    <${Page} title="Stacks">
      <${Loaded} result=${result}>${() => html`
        <${Card} flush>
          <${Table} label="Stacks" rows=${[...stacks.values()].sort((a, b) => compare(a.name, b.name))} rowKey=${(stack) => stack.name} columns=${columns}
            search=${(stack) => stack.name}
            empty=${html`<${Empty} title="No stack is deployed" command="pyswarm compose up">Run this in a directory with a Compose file.<//>`} />
        <//>
        <${RemovedProjects} deployed=${stacks} />`}
      <//>
    <//>`;
}

export function StackDetails({ params: { name } }) {
  const result = useServices({ label: { [`${STACK_LABEL}=${name}`]: true } });
  const services = result.data ?? [];
  const problems = useProblems("service", services.map(nameOf));
  const exists = services.length > 0;
  const { Standing, Tasks } = useStandings().Stacks[name] ?? {};
  const data = useProjectData(name);
  const dataCards = html`<${ProjectData} project=${name} result=${data} shownProblems=${problems} isDeployed=${exists} />`;
  const removed = data.hasData
    ? html`<p class="notice">This project has no services, but it has left data.</p>${dataCards}`
    : html`<${Card}><${Empty} title="No such stack">It may have been removed. See all <a href=${href("/stacks")}>stacks</a>.<//><//>`;
  return html`
    <${Page} title=${name} parent=${{ title: "Stacks", href: href("/stacks") }} badge=${html`<${StandingBadge} standing=${Standing} /><${TaskCount} tasks=${Tasks} />`}
      actions=${exists && html`<a class="button" href=${href("/logs", { stack: name })}>Logs</a>`}>
      <${Loaded} result=${result}>${() => !exists
        ? removed
        : html`
          <${Problems} problems=${problems} />
          <${Canaries} names=${services.map(nameOf)} />
          <${Card} title="Services" flush><${ServiceTable} services=${services} /><//>
          ${dataCards}
          <${History} services=${services} />
          <${UsagePlots} of=${{ stack: name }} />`}
      <//>
    <//>`;
}
