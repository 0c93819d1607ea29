// The button for a change to the swarm, and the dialog that shows the equivalent command and asks for confirmation.

import { may, refresh, status, useSession } from "../lib/api.js";
import { sentenceCase } from "../lib/format.js";
import { html, store, useEffect, useId, useLayoutEffect, useRef, useState } from "../lib/ui.js";
import { Command } from "./parts.js";

const TOAST_MS = 5000;
const toast = store(null);

export function Toast() {
  const shown = toast.use();
  useEffect(() => {
    const timer = shown && setTimeout(() => toast.set(null), TOAST_MS);
    return () => clearTimeout(timer);
  }, [shown]);
  return html`<div role="status">${shown && html`<p class="toast">${shown.text}</p>`}</div>`;
}

/**
 * Renders a button that opens a confirmation dialog. `run` makes the change, and the text `done` is shown afterwards.
 * `disabled` is the reason why the change cannot be made now. The children explain the change, and may contain its
 * inputs. `basis` is the state on which the user decides: if it changes while the dialog is open, the action can no
 * longer be confirmed. Nor can it while `isPending`, which says that the dialog cannot show the consequences yet.
 */
export function Action({ role = "operator", disabled, onOpen, onClosed, ...props }) {
  const user = useSession();
  const isStale = status.use().data?.Stale;
  // Each dialog has its own key, because its close event comes late, when a quick key press may have opened the next
  // dialog.
  const [dialogKey, setDialogKey] = useState(null);
  const refusal = !may(user, role) ? `Needs the role ${role}` : isStale ? "Needs a quorum of managers" : disabled;
  const open = () => {
    onOpen?.();
    setDialogKey(Symbol());
  };
  const close = () => setDialogKey((current) => (current === dialogKey ? null : current));
  useEffect(() => void (dialogKey || onClosed?.()), [dialogKey]);
  // The button uses aria-disabled, because a disabled button cannot be focused, and screen readers would not read its
  // reason.
  return html`
    <button type="button" aria-disabled=${Boolean(refusal)} title=${refusal || undefined} onClick=${refusal ? undefined : open}>${props.label}</button>
    ${dialogKey && html`<${Confirmation} key=${dialogKey} ...${props} onClose=${close} />`}`;
}

function Confirmation({ label, title, command, danger, run, done, basis, isPending, children, onClose }) {
  const dialog = useRef();
  const titleId = useId();
  const [attempt, setAttempt] = useState({});
  const isOutdated = useRef(basis).current !== basis && !attempt.isRunning;
  useLayoutEffect(() => dialog.current.showModal(), []);

  async function submit(event) {
    event.preventDefault();
    setAttempt({ isRunning: true });
    let text;
    try {
      text = [done, ...((await run())?.Warnings ?? [])].filter(Boolean).join(" ");
      dialog.current?.close();
    } catch (error) {
      if (dialog.current) setAttempt({ error });
      else text = sentenceCase(error.message);
    }
    if (text) toast.set({ text });
    refresh();
  }

  // Cancel has the focus, unless an input before it asks for it.
  return html`
    <dialog ref=${dialog} aria-labelledby=${titleId} onClose=${onClose}>
      <form onSubmit=${submit}>
        <h2 id=${titleId}>${title ?? label}</h2>
        <div>${children}</div>
        <div><p class="label">Equivalent command</p><${Command} text=${command} /></div>
        ${isOutdated && html`<p class="notice warning" role="alert">This has changed since you opened the dialog. Cancel, and look at it again.</p>`}
        ${attempt.error && html`<p class="notice error" role="alert">${sentenceCase(attempt.error.message)}</p>`}
        <div class="toolbar">
          <button type="button" autofocus onClick=${() => dialog.current.close()}>Cancel</button>
          <button type="submit" class=${danger ? "danger" : "primary"} disabled=${attempt.isRunning || isOutdated || isPending}>${label}</button>
        </div>
      </form>
    </dialog>`;
}
