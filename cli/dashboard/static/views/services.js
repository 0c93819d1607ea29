// The views of the list of services, of a single service, and of its rolling update.

import { Action } from "../components/action.js";
import { Canaries } from "../components/canaries.js";
import { Differences } from "../components/differences.js";
import { StackRollback } from "../components/history.js";
import { Card, Empty, Facts, Loaded, Page } from "../components/page.js";
import { Ago } from "../components/parts.js";
import { UsagePlots } from "../components/plot.js";
import { Problems, useProblems } from "../components/problems.js";
import { imageOf, isJob, modeOf, nameOf, ServiceState, ServiceTable, stackHref, stackOf, useServices } from "../components/services.js";
import { Table } from "../components/table.js";
import { CanaryBadge, Tasks, TaskState, useTaskHosts } from "../components/tasks.js";
import { awaitsPromotion, inOrder, isAbout, phaseOf, PHASES, UpdateSummary, useUpdate } from "../components/update.js";
import { post, useApi } from "../lib/api.js";
import { capitalized, command, sentenceCase, taskError, taskName } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html, useState } from "../lib/ui.js";

/** How long a service's page still shows an update that has completed. */
const RECENT_MS = 10 * 60 * 1000;

export function Services() {
  const empty = html`<${Empty} title="No services yet" command="pyswarm service create --name web nginx">Create one, or deploy a Compose file with <code>pyswarm compose up</code>.<//>`;
  return html`
    <${Page} title="Services">
      <${Loaded} result=${useServices()}>${(services) => html`<${Card} flush><${ServiceTable} services=${services} empty=${empty} hasFilter /><//>`}<//>
    <//>`;
}

/** Renders an action whose dialog warns if the service may go down. `change` is `Restart` or `Rollback`. */
function DisruptiveAction({ service, change, children, ...props }) {
  const [isOpen, setOpen] = useState(false);
  const { data, error } = useApi(isOpen ? `/services/${service.ID}/downtime` : null, { on: isAbout(service) });
  const warning = data ? data[change] : error && `The managers cannot tell whether ${nameOf(service)} would go down.`;
  return html`
    <${Action} ...${props} onOpen=${() => setOpen(true)} onClosed=${() => setOpen(false)} isPending=${!data && !error}>
      ${children}
      ${warning && html`<p class="notice warning">${warning}</p>`}
    <//>`;
}

/** Renders the button that promotes a service's canaries. */
function Promote({ service }) {
  const name = nameOf(service);
  return html`
    <${Action} label="Promote" title="Promote ${name}" done="Promoting ${name}." command=${command("pyswarm", "service", "promote", name)}
      basis=${service.Pyswarm?.Release} run=${() => post(`/pyswarm/services/${service.ID}/promote`)}>
      <p>All replicas of ${name} get the version of its canaries.</p>
      ${stackOf(service) && html`<p>Canaries of other services of ${stackOf(service)} go on waiting.</p>`}
    <//>`;
}

/** Warns that another rollback returns to the version that the last rollback has left, and says how that had failed. */
function RolledBackVersion({ service }) {
  const failed = useUpdate(service).data?.Slots.map((slot) => slot.Old).find((task) => task?.Error);
  return html`
    <p class="notice error">
      The previous spec is the version that was rolled back <${Ago} time=${service.UpdateStatus.StartedAt} />.${" "}
      ${failed ? `That version has failed: ${taskName(failed.Name)}: ${taskError(failed.Error)}` : "If that version has failed, it will probably fail again."}
    </p>`;
}

function Actions({ service }) {
  const name = nameOf(service);
  const [replicas, setReplicas] = useState("");
  const change = (action, body) => () => post(`/services/${service.ID}/${action}`, { body });
  return html`
    <a class="button" href=${href("/logs", { service: name })}>Logs</a>
    ${awaitsPromotion(service.UpdateStatus) && html`<${Promote} service=${service} />`}
    ${service.Spec.Mode.Replicated && html`
      <${Action} label="Scale" title="Scale ${name}" done="Scaling ${name}." command=${command("pyswarm", "service", "scale", `${name}=${replicas}`)}
        onOpen=${() => setReplicas(service.Spec.Mode.Replicated.Replicas)} run=${change("scale", { Replicas: Number(replicas) })}>
        <label>Replicas <input type="number" min="0" required autofocus value=${replicas}
          onFocus=${(event) => event.target.select()} onInput=${(event) => setReplicas(event.target.value)} /></label>
        ${replicas !== "" && !Number(replicas) && html`<p class="notice warning">Without replicas, ${name} is down.</p>`}
      <//>`}
    <${DisruptiveAction} service=${service} change="Restart" label="Restart" title="Restart ${name}" danger=${isJob(service)} done="Restarting ${name}."
      command=${command("pyswarm", "service", "update", "--force", name)} run=${change("restart")}>
      <p>${isJob(service) ? "The job runs again from the start." : "Its tasks are replaced, as in a rolling update."}</p>
    <//>
    <${DisruptiveAction} service=${service} change="Rollback" label="Roll back" title="Roll back ${name}" danger done="Rolling back ${name}."
      command=${command("pyswarm", "service", "rollback", name)} disabled=${!service.PreviousSpec && "It has no previous spec"} basis=${JSON.stringify(service.PreviousSpec)}
      run=${change("rollback", { Version: service.Version.Index })}>
      <p>The service returns to its previous spec.</p>
      ${service.UpdateStatus?.State.startsWith("rollback") && html`<${RolledBackVersion} service=${service} />`}
      ${service.PreviousSpec && html`<${Differences} from=${service.Spec} to=${service.PreviousSpec} />`}
      ${stackOf(service) && html`<${StackRollback} service=${service} />`}
    <//>`;
}

/** Returns the service with this ID or name, its problems, and the result of the request. */
function useService(ref) {
  const result = useServices();
  const service = result.data?.find((each) => [each.ID, nameOf(each)].includes(ref));
  return { result, service, problems: useProblems("service", service ? [nameOf(service)] : []) };
}

const NoService = () => html`<${Card}><${Empty} title="No such service">It may have been removed. See all <a href=${href("/services")}>services</a>.<//><//>`;

const portsOf = ({ Endpoint }) =>
  Endpoint?.Ports?.map((port) => `${port.PublishedPort ?? "any"} → ${port.TargetPort}/${port.Protocol}`).join(", ");

export function ServiceDetails({ params: { ref } }) {
  const { result, service, problems } = useService(ref);
  const last = service?.UpdateStatus;
  const isNews = last && (last.State !== "completed" || Date.now() - new Date(last.CompletedAt) < RECENT_MS);
  const update = useUpdate(isNews && service).data;
  return html`
    <${Page} title=${service ? nameOf(service) : ref} parent=${{ title: "Services", href: href("/services") }}
      badge=${service && html`<${ServiceState} service=${service} />`} actions=${service && html`<${Actions} service=${service} />`}>
      <${Loaded} result=${result}>${() => !service ? html`<${NoService} />` : html`
        <${Problems} problems=${problems} />
        <${Canaries} names=${[nameOf(service)]} />
        ${update && html`<${UpdateSummary} service=${service} update=${update} isLinked />`}
        <${Card}>
          <${Facts} items=${[
            ["Image", imageOf(service)],
            ["Mode", modeOf(service)],
            ["Stack", stackOf(service) && html`<a href=${stackHref(stackOf(service))}>${stackOf(service)}</a>`],
            ["Published ports", portsOf(service)],
            ["Updated", html`<${Ago} time=${service.UpdatedAt} />`],
          ]} />
        <//>
        <${UsagePlots} of=${{ service: service.ID }} />
        <${Tasks} service=${service} />`}
      <//>
    <//>`;
}

function Slots({ service, slots }) {
  const { hostname, outage } = useTaskHosts();
  const cell = (task, badge) => !task ? html`<span class="muted">–</span>` : html`
    <div class="toolbar">
      <${TaskState} state=${task.State} desired=${task.DesiredState} outage=${outage(task)} />
      ${badge}
      <span class="muted wide">${task.NodeID && `on ${hostname(task)}, `}<${Ago} time=${task.Since} /></span>
      ${task.NodeID && html`<a href=${href("/logs", { task: task.ID })}>Logs</a>`}
    </div>
    ${(task.Error || task.WaitingFor) && html`<p class="task-note">${sentenceCase(taskError(task.Error || task.WaitingFor))}</p>`}`;
  const rank = (slot) => Object.keys(PHASES).indexOf(phaseOf(slot, outage));
  const columns = [
    { title: slots[0]?.Slot ? "Slot" : "Node", cell: (slot) => html`<strong>${slot.Slot ?? hostname(slot.New ?? slot.Old)}</strong>` },
    { title: "Progress", wide: true, sort: rank, cell: (slot) => capitalized(phaseOf(slot, outage)) },
    { title: "Old task", cell: (slot) => cell(slot.Old) },
    { title: "New task", cell: (slot) => cell(slot.New, html`<${CanaryBadge} service=${service} slot=${slot.Slot} task=${slot.New} />`) },
  ];
  return html`
    <${Card} flush>
      <div class="slot-table">
        <${Table} label="Slots" rows=${inOrder(slots)} rowKey=${(slot) => slot.Slot ?? (slot.New ?? slot.Old).NodeID} columns=${columns}
          empty=${html`<${Empty} title="The service has no tasks" />`} />
      </div>
    <//>`;
}

export function RollingUpdate({ params: { ref } }) {
  const { result, service, problems } = useService(ref);
  const name = service ? nameOf(service) : ref;
  const progress = useUpdate(service);
  const none = html`
    <${Card}>
      <${Empty} title="No update is under way" command=${command("pyswarm", "service", "update", "--image", "IMAGE", name)}>
        Start one, and its tasks appear here as they are replaced.
      <//>
    <//>`;
  return html`
    <${Page} title="Update of ${name}" parent=${{ title: name, href: href(`/services/${encodeURIComponent(ref)}`) }}
      badge=${service && html`<${ServiceState} service=${service} />`} actions=${service && html`<${Actions} service=${service} />`}>
      <${Loaded} result=${result}>${() => !service ? html`<${NoService} />` : html`
        <${Loaded} result=${progress}>${(update) => !update ? none : html`
          <${UpdateSummary} service=${service} update=${update} />
          <${Canaries} names=${[name]} />
          <${Slots} service=${service} slots=${update.Slots} />`}
        <//>
        <${Problems} problems=${problems} />`}
      <//>
    <//>`;
}
