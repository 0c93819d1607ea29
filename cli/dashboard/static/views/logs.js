// Live logs of a task, a service or a stack, with search.

import { Card, Empty, Page } from "../components/page.js";
import { Badge, Command } from "../components/parts.js";
import { lines, status, useApi } from "../lib/api.js";
import { capitalized, command, count, plural, sentenceCase } from "../lib/format.js";
import { go, href, setQuery } from "../lib/router.js";
import { html, useEffect, useLayoutEffect, useMemo, useRef, useState, useStylesheet } from "../lib/ui.js";

const KEPT_LINES = 5000;
const SHOWN_LINES = 500;
const RENDER_MS = 150;
const RETRY_MS = 3000;
const COLOURS = 4;
const KINDS = ["task", "service", "stack"];
const clock = new Intl.DateTimeFormat([], { timeStyle: "medium", hourCycle: "h23" });

/** Drops the codes for colours, and writes out other control characters and those that reorder text. */
const printable = (text) =>
  text
    .replace(/\x1b\[[\d;]*m/g, "")
    .replace(/[\x00-\x08\x0a-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g, (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, "0")}`);

/**
 * Follows the log of a task, service or stack, and returns its latest lines, sorted by time, with the connection's
 * state. A hidden tab does not follow, as all tabs share the browser's six connections.
 */
function useLog(kind, ref) {
  const [log, setLog] = useState({ lines: [], nodeIds: new Set() });
  useEffect(() => {
    const state = { lines: [], nodeIds: new Set() };
    const tasks = new Map();
    let arrived = [];
    let number = 0;
    let request, renderTimer, retryTimer;

    function render() {
      renderTimer = null;
      state.lines = [...state.lines, ...arrived].sort((a, b) => (a.time < b.time ? -1 : +(a.time > b.time))).slice(-KEPT_LINES);
      arrived = [];
      setLog({ ...state });
    }
    function update(changes) {
      Object.assign(state, changes);
      renderTimer ??= setTimeout(render, RENDER_MS);
    }
    function take(value, seenUntil) {
      if (Array.isArray(value)) {
        const [time, id, isStderr, text] = value;
        if (time <= seenUntil.get(id)) return;
        if (arrived.push({ key: number++, time, task: tasks.get(id), isStderr, text: printable(text) }) > KEPT_LINES * 2) {
          arrived = arrived.slice(-KEPT_LINES);
        }
      } else if (value.Task && !tasks.has(value.Task)) {
        tasks.set(value.Task, { id: value.Task, label: `${value.Name}@${value.Node}`, colour: tasks.size % COLOURS });
        state.nodeIds.add(value.NodeID);
      } else if (value.Error) throw new Error(value.Error);
      update(value.Warning && { warning: value.Warning });
    }
    async function follow() {
      request?.abort();
      clearTimeout(retryTimer);
      if (document.hidden) return;
      const { signal } = (request = new AbortController());
      // Each connection starts with earlier lines, of which the page may have some.
      const seenUntil = new Map([...state.lines, ...arrived].map((line) => [line.task.id, line.time]));
      try {
        for await (const line of lines("/logs", { query: { [kind]: ref }, signal })) {
          const value = JSON.parse(line);
          if (value.Connected) update({ phase: "live", error: null, warning: null, nodeIds: new Set(value.NodeIDs) });
          else take(value, seenUntil);
        }
        update({ phase: "ended" });
        // Only a task's log really ends. Other streams end when a daemon stops or the service is replaced, and are
        // opened again.
        if (kind !== "task") retryTimer = setTimeout(follow, RETRY_MS);
      } catch (error) {
        if (signal.aborted) return;
        update({ phase: "failed", error });
        retryTimer = setTimeout(follow, RETRY_MS);
      }
    }
    follow();
    document.addEventListener("visibilitychange", follow);
    return () => {
      document.removeEventListener("visibilitychange", follow);
      request?.abort();
      clearTimeout(renderTimer);
      clearTimeout(retryTimer);
    };
  }, []);
  return log;
}

const escaped = (word) => word.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

/**
 * Parses a search into a filter for lines and a pattern for highlights. A line passes if it has all the words, and none
 * of the words that begin with a minus.
 */
function searchOf(text) {
  const words = text.toLowerCase().split(/\s+/).filter((word) => word && word !== "-");
  const wanted = words.filter((word) => !word.startsWith("-"));
  const unwanted = words.filter((word) => word.startsWith("-")).map((word) => word.slice(1));
  return {
    marks: wanted.length ? new RegExp(`(${wanted.map(escaped).join("|")})`, "i") : null,
    passes(line) {
      if (!words.length) return true;
      const all = `${line.task.label} ${line.text}`.toLowerCase();
      return wanted.every((word) => all.includes(word)) && !unwanted.some((word) => all.includes(word));
    },
  };
}

function Line({ line, marks }) {
  return useMemo(() => html`
    <div class="log-line ${line.isStderr ? "stderr" : ""}">
      <time datetime=${line.time} title=${line.time}>${clock.format(new Date(line.time))}</time>
      <a class="colour-${line.task.colour}" tabindex="-1" title="Only this task" href=${href("/logs", { task: line.task.id })}>${line.task.label}</a>
      <span>${marks ? line.text.split(marks).map((part, index) => (index % 2 ? html`<mark>${part}</mark>` : part)) : line.text}</span>
    </div>`, [line, marks]);
}

function Log({ kind, target, query }) {
  const log = useLog(kind, target);
  // While the user reads further up, the lines stay as they were.
  const [paused, setPaused] = useState(null);
  const [limit, setLimit] = useState(SHOWN_LINES);
  const box = useRef();
  const fromEnd = useRef(0);
  const search = useMemo(() => searchOf(query.q ?? ""), [query.q]);
  const kept = paused ?? log.lines;
  const found = kept.filter((line) => (!query.stderr || line.isStderr) && search.passes(line));

  useLayoutEffect(() => {
    box.current.scrollTop = box.current.scrollHeight - box.current.clientHeight - (paused ? fromEnd.current : 0);
  }, [kept, limit, search, query.stderr, paused === null]);
  const onScroll = ({ target: { scrollHeight, scrollTop, clientHeight } }) => {
    fromEnd.current = scrollHeight - scrollTop - clientHeight;
    if (fromEnd.current > 40 && !paused) setPaused(kept);
  };
  const toggle = () => {
    setPaused(paused ? null : kept);
    setLimit(SHOWN_LINES);
  };
  const showEarlier = () => {
    setPaused(kept);
    setLimit(limit + SHOWN_LINES);
  };

  // The stream stays open and silent while a node, its engine or the leader is down, so outages are taken from the
  // status.
  const isOutage = ({ ID, Severity }) => (ID === "swarm/leader" ? Severity === "error" : log.nodeIds.has(ID.replace(/^node\//, "")));
  const outages = status.use().data?.Problems.filter(isOutage) ?? [];
  const live = paused ? ["warning", "Paused"] : outages.length ? ["warning", "Incomplete"] : ["ok", "Following"];
  const [tone, state] = { live, ended: ["neutral", "Ended"], failed: ["error", "Not connected"] }[log.phase] ?? ["busy", "Connecting"];
  const words = kind === "stack" ? ["compose", "-p", target, "logs"] : ["service", "logs"];
  return html`
    ${log.error && html`<p class="notice error" role="alert">${sentenceCase(log.error.message).replace(/\.$/, "")}. Trying again.</p>`}
    ${log.warning && html`<p class="notice warning" role="status">${sentenceCase(log.warning)}</p>`}
    ${outages.length > 0 && html`<p class="notice warning" role="status">Lines may be missing. ${outages.map(({ Title }) => `${Title}. `)}<a href=${href("/")}>Open the status</a></p>`}
    <${Card} flush>
      <div class="table-bar log-bar">
        <input type="search" placeholder="Search (press /), -word excludes" aria-label="Search the logs" value=${query.q ?? ""}
          onInput=${(event) => setQuery({ q: event.target.value })} />
        <label><input type="checkbox" checked=${Boolean(query.stderr)} onChange=${(event) => setQuery({ stderr: event.target.checked ? 1 : null })} /> Only stderr</label>
        <span class="muted log-count">${found.length < kept.length && `${count(found.length)} of `}${kept.length === KEPT_LINES && "the last "}${plural(kept.length, "line")}</span>
        <span role="status"><${Badge} tone=${tone}>${state}<//></span>
        <button type="button" class=${paused ? "primary" : ""} onClick=${toggle}>${paused ? "Follow" : "Pause"}</button>
      </div>
      <div class="log" ref=${box} role="log" aria-live="off" aria-label="Log lines" tabindex="0" onScroll=${onScroll}>
        ${found.length > limit && html`<button type="button" onClick=${showEarlier}>Show earlier lines</button>`}
        <div class="log-lines">${found.slice(-limit).map((line) => html`<${Line} key=${line.key} line=${line} marks=${search.marks} />`)}</div>
        ${!found.length && kept.length > 0 && html`<${Empty} title="No line matches">Change the search. The command below prints older lines too.<//>`}
        ${!kept.length && log.phase === "live" && html`<${Empty} title="No output yet">Lines appear as tasks write them. If no task runs, the <a href=${href("/")}>status</a> says why.<//>`}
      </div>
    <//>
    <${Command} text=${command("pyswarm", ...words, "--follow", ...(kind === "stack" ? [] : [target]))} />`;
}

export function Logs({ query }) {
  useStylesheet("views/logs.css");
  const services = useApi("/services", { on: (event) => event.Type === "service" && event.Action !== "update" }).data;
  const kind = KINDS.find((each) => query[each]);
  const target = query[kind];
  const names = {
    stack: [...new Set(services?.map((service) => service.Spec.Labels?.["com.docker.stack.namespace"]).filter(Boolean))].sort(),
    service: services?.map((service) => service.Spec.Name).sort() ?? [],
  };
  const chosen = kind ? `${kind}=${services?.find((service) => service.ID === target)?.Spec.Name ?? target}` : "";
  const isListed = Object.entries(names).some(([each, listed]) => listed.some((name) => `${each}=${name}` === chosen));
  const choose = (event) => {
    const [, each, name] = event.target.value.match(/^(\w+)=(.*)$/s);
    go("/logs", { [each]: name, q: query.q });
  };
  const picker = html`
    <select class="log-source" aria-label="Source of the logs" value=${chosen} onChange=${choose}>
      ${!isListed && html`<option value=${chosen} disabled>${kind ? `${capitalized(kind)} ${target}` : "Choose a source"}</option>`}
      ${Object.entries(names).map(([each, listed]) => html`
        <optgroup label="${capitalized(each)}s">${listed.map((name) => html`<option value="${each}=${name}">${name}</option>`)}</optgroup>`)}
    </select>`;
  const links = (each) => names[each].length > 0 && html`
    <${Card} title="${capitalized(each)}s">
      <p class="chips">${names[each].map((name) => html`<a key=${name} href=${href("/logs", { [each]: name })}>${name}</a>`)}</p>
    <//>`;
  return html`
    <${Page} title="Logs" actions=${kind && picker}>
      ${kind ? html`<${Log} key="${kind} ${target}" kind=${kind} target=${target} query=${query} />`
      : !services ? html`<p class="loading" role="status">Loading…</p>`
      : services.length ? html`<p class="muted">Choose whose output to follow, from all nodes.</p>${links("stack")}${links("service")}`
      : html`<${Card}><${Empty} title="No services" command="pyswarm compose up">Deploy a project, and its output appears here.<//><//>`}
    <//>`;
}
