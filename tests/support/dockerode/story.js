// Takes a service through its life with dockerode. The argument is the socket of a manager whose swarm has a worker.
// dockerode sends the options of an update twice, as the query and as the body, so each such body has `version`.

import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { PassThrough } from "node:stream";
import { finished } from "node:stream/promises";
import { setTimeout } from "node:timers/promises";
import Docker from "dockerode";

const TIMEOUT_MS = 90_000;
const SECOND_NS = 1e9;
const NAME = "story";

const [socketPath] = process.argv.slice(2);
assert(socketPath, "usage: node story.js SOCKET");
// dockerode would prefer a TCP address in this variable to the socket.
delete process.env.DOCKER_HOST;
const docker = new Docker({ socketPath });

/** Calls `probe` until it returns something true, and returns that. */
async function until(what, probe) {
  const deadline = Date.now() + TIMEOUT_MS;
  while (Date.now() < deadline) {
    const found = await probe();
    if (found) return found;
    await setTimeout(200);
  }
  assert.fail(`timed out waiting until ${what}`);
}

/** Updates a service, node, secret or config with its own spec, as `edit` has changed it. */
async function update(object, edit, options = {}) {
  const { Spec, Version } = await object.inspect();
  edit(Spec);
  await object.update({ ...Spec, version: Version.Index, ...options });
}

/** Waits until the service's only task runs with this release and passes `check`, and returns the task. */
function runningTask(release, check = () => true) {
  return until(`release ${release} runs`, async () => {
    const tasks = await docker.listTasks({ filters: { service: [NAME], "desired-state": ["running"] } });
    const [task] = tasks;
    const runs = tasks.length === 1 && task.Status.State === "running";
    return runs && task.Spec.ContainerSpec.Env.includes(`RELEASE=${release}`) && check(task) && task;
  });
}

/** Runs a command in a task's container, and returns its output and its exit code. */
async function execute(task, command) {
  const container = docker.getContainer(task.Status.ContainerStatus.ContainerID);
  const exec = await container.exec({ Cmd: command, AttachStdout: true, AttachStderr: true });
  const stream = await exec.start({ hijack: true });
  const output = new PassThrough({ encoding: "utf8" });
  docker.modem.demuxStream(stream, output, output);
  await finished(stream, { writable: false });
  stream.destroy();
  const ended = await until("the command has ended", async () => {
    const shown = await exec.inspect();
    return !shown.Running && shown;
  });
  return [output.read(), ended.ExitCode];
}

await using cleanup = new AsyncDisposableStack();

const events = [];
const eventStream = await docker.getEvents({ filters: { type: ["service", "node"] } });
createInterface({ input: eventStream }).on("line", (line) => events.push(JSON.parse(line))).on("error", () => {});
cleanup.defer(() => eventStream.destroy());

// Create
const secret = await docker.createSecret({ Name: NAME, Data: Buffer.from("sesame").toBase64() });
cleanup.defer(() => secret.remove());
await update(secret, (spec) => (spec.Labels = { owner: "story" }));
assert.deepEqual((await secret.inspect()).Spec.Labels, { owner: "story" });

const [worker] = await docker.listNodes({ filters: { role: ["worker"] } });
const service = await docker.createService({
  Name: NAME,
  TaskTemplate: {
    ContainerSpec: {
      Image: "busybox:latest",
      Command: ["sh", "-c", 'trap "exit 0" TERM; echo "release $RELEASE"; sleep 3600 & wait'],
      Env: ["RELEASE=1"],
      Secrets: [{ SecretID: secret.id, SecretName: NAME, File: { Name: "word", UID: "0", GID: "0", Mode: 0o444 } }],
    },
    Placement: { Constraints: [`node.id==${worker.ID}`] },
  },
  UpdateConfig: { Monitor: SECOND_NS / 4 },
  RollbackConfig: { Monitor: SECOND_NS / 4 },
});
cleanup.defer(() => service.remove());
const first = await runningTask(1);

// Exec, in a container on another host
assert.deepEqual(await execute(first, ["sh", "-c", "cat /run/secrets/word; exit 3"]), ["sesame", 3]);

// Update and roll back
const reaches = (state) => until(state, async () => (await service.inspect()).UpdateStatus?.State === state);
await update(service, (spec) => (spec.TaskTemplate.ContainerSpec.Env = ["RELEASE=2"]));
await runningTask(2);
await reaches("completed");
await update(service, () => {}, { rollback: "previous" });
await runningTask(1);
await reaches("rollback_completed");

// Logs
await until("the logs have the lines of all three tasks", async () => {
  const lines = String(await service.logs({ stdout: true })).match(/release \d/g) ?? [];
  return lines.toSorted().join() === "release 1,release 1,release 2";
});

// Drain
await update(service, (spec) => (spec.TaskTemplate.Placement = {}));
const { NodeID } = await runningTask(1);
const node = docker.getNode(NodeID);
await update(node, (spec) => (spec.Availability = "drain"));
cleanup.defer(() => update(node, (spec) => (spec.Availability = "active")));
await runningTask(1, (task) => task.NodeID !== NodeID);

// Events
const hasEvent = (action, id) => events.some((event) => event.Action === action && event.Actor.ID === id);
await until(
  "the events have arrived",
  () => hasEvent("create", service.id) && hasEvent("update", service.id) && hasEvent("update", NodeID),
);
