// Shows the progress of a service's latest update or rollback.

import { useApi } from "../lib/api.js";
import { capitalized, count, shortDigests, taskError, taskName } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html } from "../lib/ui.js";
import { Card, Facts } from "./page.js";
import { Ago, Badge } from "./parts.js";
import { compare } from "./table.js";
import { useTaskHosts } from "./tasks.js";

/** With more slots than this, the bar has a segment for each phase instead of each slot. */
const MAX_BAR_SLOTS = 60;
const STATES = {
  updating: ["busy", "updating"],
  paused: ["error", "update paused"],
  awaits_promotion: ["busy", "awaits promotion"],
  completed: ["ok", "update completed"],
  rollback_started: ["warning", "rolling back"],
  rollback_paused: ["error", "rollback paused"],
  rollback_completed: ["warning", "rolled back"],
};
/** The tone of each phase of a slot. */
export const PHASES = { "up to date": "ok", "in progress": "busy", failing: "error", "on a lost host": "warning", outdated: "neutral" };

/** Returns the phase of a slot. `outage` is that of `useTaskHosts`: nobody knows whether a task on a lost host runs. */
export function phaseOf({ New }, outage) {
  if (!New) return "outdated";
  if (!New.Error && New.State !== "complete" && ["down", "disconnected", "removed"].includes(outage(New))) return "on a lost host";
  return New.Error ? "failing" : ["running", "complete"].includes(New.State) ? "up to date" : "in progress";
}

/** Returns a predicate for the events of a service and its tasks. */
export const isAbout = (service) => ({ Actor }) => [Actor.ID, Actor.Attributes["service.id"]].includes(service?.ID);

export const useUpdate = (service) => useApi(service ? `/services/${service.ID}/progress` : null, { on: isAbout(service) });

const slotName = ({ Old, New }) => (New ?? Old).Name;
export const inOrder = (slots) => slots.toSorted((a, b) => compare(slotName(a), slotName(b)));

export const awaitsPromotion = (status) => status?.Pyswarm?.Cause === "awaits-promotion";

/** Docker's API calls an update paused while its canaries await promotion. */
const stateOf = (status) => (awaitsPromotion(status) ? "awaits_promotion" : status.State);

export function UpdateBadge({ status }) {
  const [tone, text] = STATES[stateOf(status)] ?? ["neutral", status.State];
  return html`<${Badge} tone=${tone}>${text}<//>`;
}

/**
 * Returns the text that explains an update's state: its message, unless that only repeats the state, and the failed
 * task with its error if the update was paused or rolled back.
 */
function reasonOf({ Status: { State, Message = "", Pyswarm: { Cause, TaskID, Kept, DescribedTaskID, Failing } }, Slots }) {
  const failed = /^rollback|paused/.test(State) && Cause !== "awaits-promotion" ? Slots.flatMap(({ Old, New }) => [New, Old]).filter((task) => task?.Error) : [];
  const task = failed.find(({ ID }) => [TaskID, DescribedTaskID].includes(ID)) ?? failed[0];
  const isPlain = !(Cause || Kept || Failing) || (task && Cause === "task-failed");
  const message = isPlain ? Kept && `The service stays with ${Kept}.` : `${capitalized(Message)}.`;
  const isDescribed = task?.ID === DescribedTaskID;
  return [message, task && !isDescribed && `${taskName(task.Name)} failed: ${taskError(task.Error)}`].filter(Boolean).join(" ");
}

function Bar({ slots }) {
  const { outage } = useTaskHosts();
  const phases = inOrder(slots).map((slot) => phaseOf(slot, outage));
  const totals = Object.keys(PHASES).map((phase) => [phase, phases.filter((each) => each === phase).length]).filter(([, total]) => total);
  const parts = slots.length > MAX_BAR_SLOTS ? totals : phases.map((phase) => [phase, 1]);
  return html`
    <div>
      <div class="slots" aria-hidden="true">${parts.map(([phase, total]) => html`<span class=${PHASES[phase]} style=${{ flexGrow: total }}></span>`)}</div>
      <p class="toolbar" role="status">${totals.map(([phase, total]) => html`<${Badge} tone=${PHASES[phase]}>${count(total)} ${phase}<//>`)}</p>
    </div>`;
}

function settingsOf({ Spec, UpdateStatus }, order) {
  const config = Spec[UpdateStatus?.State.startsWith("rollback") ? "RollbackConfig" : "UpdateConfig"] ?? { Parallelism: 1 };
  const pace = config.Parallelism ? `${config.Parallelism} at a time` : "All at once";
  return [pace, config.Delay && `${config.Delay / 1e9} s apart`, order === "auto" ? "start-first where possible" : order].filter(Boolean).join(", ");
}

/**
 * Renders the card that sums up an update. `update` is the data of `useUpdate`. With `isLinked`, the card links to the
 * view of the slots.
 */
export function UpdateSummary({ service, update, isLinked }) {
  const { Status, Slots, Change, Order } = update;
  const reason = reasonOf(update);
  const link = isLinked && html`<a href=${href(`/services/${service.ID}/update`)}>Slot by slot</a>`;
  return html`
    <${Card} title=${html`Rolling update <${UpdateBadge} status=${Status} />`} actions=${link}>
      <div class="update">
        ${reason && html`<p class="notice ${STATES[stateOf(Status)]?.[0]}">${reason}</p>`}
        <${Bar} slots=${Slots} />
        <${Facts} items=${[
          ["Change", shortDigests(Change).replace(" -> ", " → ").replace(/^ForceUpdate$/, "Restart")],
          ["Pace", settingsOf(service, Order)],
          ["Started", Status.StartedAt && html`<${Ago} time=${Status.StartedAt} />`],
          ["Completed", Status.CompletedAt && html`<${Ago} time=${Status.CompletedAt} />`],
        ]} />
      </div>
    <//>`;
}
