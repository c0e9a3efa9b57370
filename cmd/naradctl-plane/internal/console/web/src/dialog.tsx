// Every action goes through one dialog: its inputs, its dry run, the equivalent command, and a confirmation.
import { ConnectError } from "@connectrpc/connect";
import { type ComponentChildren, createContext, render } from "preact";
import { useContext, useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { session } from "./api";
import { Command } from "./components";
import { commandLine, prose } from "./format";

export interface Input {
  value: string;
  /** The state of each checkbox. */
  checked: boolean[];
}

export interface Preview {
  content: ComponentChildren;
  /** The cluster would refuse the action, so it cannot be confirmed. */
  refused?: boolean;
}

export interface Action {
  label: string;
  subject: string;
  effect: string;
  field?: { label: string; initial?: string; numeric?: boolean; choices?: string[] };
  checkboxes?: string[];
  /** The arguments after "naradctl-plane cluster". */
  command: (input: Input) => string[];
  dryRun?: (input: Input) => Promise<Preview>;
  run: (input: Input, requestId: string) => Promise<unknown>;
}

/** Why the cluster would refuse every action of this user. Empty if the user may act, or if the role is unknown. */
export const Forbidden = createContext("");

export function ActionButton({ action }: { action: Action }) {
  const forbidden = useContext(Forbidden);
  if (session.readOnly) return null;
  // The dialog lives outside the view, so that a refresh cannot change the action while it is being confirmed.
  const open = () => {
    const host = document.body.appendChild(document.createElement("div"));
    const remove = () => {
      render(null, host);
      host.remove();
    };
    render(<Dialog action={action} onClose={remove} />, host);
  };
  return (
    <button onClick={open} disabled={forbidden !== ""} title={forbidden || undefined}>
      {action.label}
    </button>
  );
}

function Dialog({ action, onClose }: { action: Action; onClose: () => void }) {
  const { field } = action;
  const dialog = useRef<HTMLDialogElement>(null);
  const [input, setInput] = useState<Input>({
    value: field?.initial ?? field?.choices?.[0] ?? "",
    checked: action.checkboxes?.map(() => false) ?? [],
  });
  const [preview, setPreview] = useState<Preview & { key: string }>();
  const [error, setError] = useState("");
  const [running, setRunning] = useState(false);
  const close = () => dialog.current?.close();
  const fail = (cause: unknown) => setError(prose(ConnectError.from(cause).rawMessage));
  const setValue = (e: { currentTarget: { value: string } }) => setInput({ ...input, value: e.currentTarget.value });

  useLayoutEffect(() => {
    dialog.current?.showModal();
    addEventListener("hashchange", close);
    return () => removeEventListener("hashchange", close);
  }, []);

  // Free text, such as a reason, does not affect a dry run.
  const key = JSON.stringify([field?.choices && input.value, input.checked]);
  useEffect(() => {
    let active = true;
    setError("");
    action.dryRun?.(input).then(
      (result) => active && setPreview({ ...result, key }),
      (cause) => active && fail(cause),
    );
    return () => (active = false);
  }, [key]);
  const ready = !action.dryRun || preview?.key === key;

  const submit = (e: Event) => {
    e.preventDefault();
    setRunning(true);
    void action
      .run(input, crypto.randomUUID())
      .then(close, fail)
      .finally(() => setRunning(false));
  };

  return (
    <dialog ref={dialog} onClose={onClose} aria-labelledby="dialog-title">
      <form class="stack" onSubmit={submit}>
        <h2 id="dialog-title">
          {action.label}: {action.subject}
        </h2>
        <p class="muted">{action.effect}</p>
        {field && (
          <label class="field">
            {field.label}
            {field.choices ? (
              <select value={input.value} onInput={setValue} required>
                {field.choices.map((c) => (
                  <option key={c}>{c}</option>
                ))}
              </select>
            ) : field.numeric ? (
              <input type="number" min={0} max={1e6} step="any" required value={input.value} onInput={setValue} />
            ) : (
              <input maxLength={200} value={input.value} onInput={setValue} />
            )}
          </label>
        )}
        {action.checkboxes?.map((label, i) => (
          <label key={label}>
            <input
              type="checkbox"
              onChange={(e) => setInput({ ...input, checked: input.checked.with(i, e.currentTarget.checked) })}
            />{" "}
            {label}
          </label>
        ))}
        {action.dryRun && <h3>Dry run</h3>}
        {ready
          ? preview?.content
          : !error && (
              <p class="empty" data-loading="">
                Checking…
              </p>
            )}
        {error && (
          <p role="alert" class="notice bad">
            {error}
          </p>
        )}
        <h3>Equivalent command</h3>
        <Command text={commandLine(["naradctl-plane", "cluster", ...action.command(input)])} />
        <div class="actions">
          <button type="button" onClick={close}>
            Close
          </button>
          <button class="primary" disabled={!ready || preview?.refused || running}>
            Confirm
          </button>
        </div>
      </form>
    </dialog>
  );
}
