// A terminal in a running task. Opening its URL starts nothing: the user has to press Start.

import { Card, Empty, Page } from "../components/page.js";
import { Badge, Command } from "../components/parts.js";
import { get, post, stream, useApi, useSession } from "../lib/api.js";
import { command, sentenceCase } from "../lib/format.js";
import { href } from "../lib/router.js";
import { html, useEffect, useRef, useState, useStylesheet } from "../lib/ui.js";

const SCROLLBACK_LINES = 5000;
const INPUT_BYTES = 1 << 16;
/** The pauses before each attempt to resize the terminal. The engine refuses a size until the process has started. */
const RESIZE_PAUSES_MS = [0, 50, 200, 1000];
const NEWLINE = 10;

/**
 * Calls `run`, and gives the page's nonce to each style element that is created meanwhile. xterm.js creates such
 * elements in `document`, also without its option `documentOverride`, and the content security policy requires the
 * nonce.
 */
function withNonce(run) {
  const nonce = document.querySelector("meta[name=style-nonce]").content;
  document.createElement = (name) => Object.assign(Document.prototype.createElement.call(document, name), name === "style" && { nonce });
  try {
    return run();
  } finally {
    delete document.createElement;
  }
}

async function openTerminal(element, signal, onLeave) {
  const [{ Terminal }, { FitAddon }] = await Promise.all([import("../vendor/xterm.js"), import("../vendor/xterm-fit.js")]);
  signal.throwIfAborted();
  const { fontFamily, backgroundColor, color } = getComputedStyle(element);
  const theme = { background: backgroundColor, foreground: color };
  const terminal = new Terminal({ fontFamily, fontSize: 13, theme, scrollback: SCROLLBACK_LINES, screenReaderMode: true });
  const fit = new FitAddon();
  terminal.loadAddon(fit);
  withNonce(() => terminal.open(element));
  // The shell gets Tab, so the keyboard needs another key to leave.
  terminal.attachCustomKeyEventHandler((event) => {
    if (event.key !== "Escape" || !event.shiftKey) return true;
    onLeave();
    return false;
  });
  const observer = new ResizeObserver(() => fit.fit());
  observer.observe(element);
  signal.addEventListener("abort", () => {
    observer.disconnect();
    terminal.dispose();
  });
  fit.fit();
  return terminal;
}

/**
 * Sends the terminal's keys and size to the shell, one request at a time to keep their order. `started` is a promise of
 * the shell's ID, and keys that are typed before then wait for it. Returns a function that stops this.
 */
function connectInput(terminal, started) {
  const keys = [];
  let id;
  let queue = started.then((value) => (id = value));
  // Errors are ignored here, as the end of the output reports a shell that is gone.
  const later = (send) => (queue = queue.then(send).catch(() => {}));
  const sendKeys = async () => {
    const typed = new Uint8Array(await new Blob(keys.splice(0)).arrayBuffer());
    for (let at = 0; at < typed.length; at += INPUT_BYTES) await post(`/shell/${id}/input`, { body: typed.slice(at, at + INPUT_BYTES) });
  };
  const sendSize = async () => {
    for (const pauseMs of RESIZE_PAUSES_MS) {
      await new Promise((resolve) => setTimeout(resolve, pauseMs));
      if (await post(`/shell/${id}/resize`, { query: { h: terminal.rows, w: terminal.cols } }).then(() => true, () => false)) return;
    }
  };
  const type = (data) => keys.push(data) === 1 && later(sendKeys);
  const listeners = [
    terminal.onData(type),
    terminal.onBinary((text) => type(Uint8Array.from(text, (char) => char.charCodeAt(0)))),
    terminal.onResize(() => later(sendSize)),
  ];
  later(sendSize);
  return () => listeners.forEach((listener) => listener.dispose());
}

/** Runs a command in the terminal until its output ends, and returns its exit code. Throws if the connection broke. */
async function run(terminal, body, signal, onStarted) {
  let head = "";
  let id, resolveId;
  const disconnect = connectInput(terminal, new Promise((resolve) => (resolveId = resolve)));
  try {
    for await (let chunk of stream("/shell", { method: "POST", body, signal })) {
      if (!id) {
        const end = chunk.indexOf(NEWLINE);
        head += new TextDecoder().decode(end < 0 ? chunk : chunk.subarray(0, end));
        if (end < 0) continue;
        id = JSON.parse(head).ID;
        resolveId(id);
        onStarted();
        chunk = chunk.subarray(end + 1);
      }
      // Waiting slows down a program that writes faster than the terminal draws.
      await new Promise((resolve) => terminal.write(chunk, resolve));
    }
  } finally {
    disconnect();
  }
  const ended = await get(`/shell/${id}`).catch(() => null);
  if (!ended || ended.Running) throw new Error("the connection to the command broke, or its task has stopped");
  return ended.ExitCode;
}

function Session({ target, name }) {
  const [line, setLine] = useState("sh");
  const [state, setState] = useState({ phase: "loading" });
  const screen = useRef();
  const button = useRef();
  const held = useRef({ page: new AbortController() }).current;
  useEffect(() => {
    // The terminal exists before the start, so that it can take the keys at once.
    const onOpened = (terminal) => {
      held.terminal = terminal;
      setState({});
    };
    openTerminal(screen.current, held.page.signal, () => button.current.focus()).then(onOpened, (error) => setState({ phase: "loading", error }));
    return () => {
      held.request?.abort();
      held.page.abort();
    };
  }, []);

  useEffect(() => void (state.phase || button.current.focus()), [state.phase]);

  const isOpen = state.phase === "starting" || state.phase === "running";
  async function submit(event) {
    event.preventDefault();
    if (isOpen) return held.request.abort();
    const { signal } = (held.request = new AbortController());
    setState({ phase: "starting" });
    try {
      held.terminal.reset();
      held.terminal.focus();
      const code = await run(held.terminal, { Target: target, Command: line }, signal, () => setState({ phase: "running" }));
      setState({ phase: "ended", code });
    } catch (error) {
      setState({ phase: "ended", error: !signal.aborted && error });
    }
    button.current?.focus();
  }

  const [tone, text] = {
    starting: ["busy", "Starting"],
    running: ["ok", "Connected"],
    ended: state.code == null ? ["neutral", "Closed"] : [state.code ? "error" : "neutral", `Exited with code ${state.code}`],
  }[state.phase] ?? ["neutral", "Not started"];
  return html`
    ${state.error && html`<p class="notice error" role="alert">${sentenceCase(state.error.message)}</p>`}
    ${[126, 127].includes(state.code) && html`<p class="notice warning">The image may not have this command. Try another, such as /bin/ash or /busybox/sh.</p>`}
    <${Card} flush>
      <form class="table-bar shell-bar" onSubmit=${submit}>
        <label>Command <input class="mono" value=${line} disabled=${isOpen} spellcheck=${false} onInput=${(event) => setLine(event.target.value)} /></label>
        <button type="submit" ref=${button} disabled=${state.phase === "loading"} class=${isOpen ? "" : "primary"}>${isOpen ? "Close" : "Start"}</button>
        <span role="status"><${Badge} tone=${tone}>${text}<//></span>
        <span class="muted wide">Shift+Esc leaves the terminal. Leaving this page closes the shell.</span>
      </form>
      <div class="shell"><div ref=${screen}></div></div>
    <//>
    <${Command} text="${command("pyswarm", "service", "exec", "-it", name)} ${line}" />`;
}

export function Shell({ query }) {
  useStylesheet("vendor/xterm.css");
  useStylesheet("views/shell.css");
  const user = useSession();
  const task = useApi(query.task ? `/tasks/${encodeURIComponent(query.task)}` : null).data;
  const target = query.task ?? query.service;
  const name = task?.Pyswarm?.Name ?? target;
  const parent = task && { title: name.split(".")[0], href: href(`/services/${task.ServiceID}`) };
  const refusal = !target
    ? html`<${Empty} title="No task is chosen">Open a <a href=${href("/services")}>service</a>, and choose Shell beside one of its tasks.<//>`
    : user.Role !== "admin" && !user.Allowed.includes("exec") && html`
      <${Empty} title="This needs the permission exec" command=${command("pyswarm", "user", "update", user.Name, ...[...user.Allowed, "exec"].flatMap((each) => ["--allow", each]))}>
        An admin can give it to you with this command.
      <//>`;
  return html`
    <${Page} title=${target ? `Shell in ${name}` : "Shell"} parent=${parent}>
      ${refusal ? html`<${Card}>${refusal}<//>` : html`<${Session} key=${target} target=${target} name=${name} />`}
    <//>`;
}
