// Pages built on the real front-end clients. Each line of stdin is a command for one page. The
// reply is the page's next HTTP request, which Python serves, or its state once it is idle.
import { createInterface } from "node:readline";
import { HttpAgent } from "@ag-ui/client";
import * as ai from "ai";

console.log = console.warn = console.error = () => {}; // stdout carries the replies
const tick = () => new Promise(setImmediate);

class Page {
  constructor(id) {
    this.id = id;
  }

  fetch = (url, { method = "GET", headers, body } = {}) =>
    new Promise((resolve) => {
      this.respond = resolve;
      this.reply({
        request: { method, url, headers: Object.fromEntries(new Headers(headers)), body },
      });
    });

  history = async () => (await this.fetch(`/${this.id}/messages`)).json();

  async load() {
    this.show(await this.history());
    if (this.messages.at(-1)?.role !== "user") return;
    await this.resume();
    // The answer may have ended between the two requests.
    if (this.messages.at(-1).role === "user") this.show(await this.history());
  }
}

class ChatState {
  // as in @ai-sdk/react
  status = "ready";
  messages = [];
  snapshot = (value) => structuredClone(value);
  pushMessage = (message) => (this.messages = [...this.messages, this.snapshot(message)]);
  popMessage = () => (this.messages = this.messages.slice(0, -1));
  replaceMessage = (index, message) =>
    (this.messages = this.messages.with(index, this.snapshot(message)));
}

class VercelPage extends Page {
  chat = new (class extends ai.AbstractChat {})({
    id: this.id,
    state: new ChatState(),
    sendAutomaticallyWhen: ai.lastAssistantMessageIsCompleteWithApprovalResponses,
    transport: new ai.DefaultChatTransport({
      api: "/",
      fetch: this.fetch,
      prepareReconnectToStreamRequest: ({ id }) => ({ api: `/${id}/stream` }),
      prepareSendMessagesRequest: ({ id, messages, trigger, messageId, body }) => ({
        headers: { "Idempotency-Key": this.nextId() },
        body: {
          ...body,
          id,
          trigger,
          messageId,
          messages: messages.slice(messages.findLastIndex(({ role }) => role === "user")),
        },
      }),
    }),
    generateId: () => this.nextId(),
  });

  get messages() {
    return this.chat.messages;
  }
  get error() {
    return this.chat.error?.message;
  }
  get isBusy() {
    return ["submitted", "streaming"].includes(this.chat.status);
  }
  get approvals() {
    const parts = this.messages.at(-1)?.parts ?? [];
    return parts
      .filter(({ state }) => state === "approval-requested")
      .map(({ approval }) => approval.id);
  }
  get options() {
    return { body: { lastSeenId: this.messages.at(-1)?.id } };
  }

  show(messages) {
    this.chat.messages = messages;
  }
  resume() {
    return this.chat.resumeStream();
  }

  ask({ text, files, metadata, replaces }) {
    const parts = files.map(({ name, type, data }) => ({
      type: "file",
      filename: name,
      mediaType: type,
      url: `data:${type};base64,${data}`,
    }));
    return this.chat.sendMessage(
      { text, files: parts, metadata, messageId: replaces },
      this.options,
    );
  }

  regenerate({ question }) {
    const answer = this.messages[this.messages.findIndex(({ id }) => id === question) + 1];
    const messageId = answer === this.messages.at(-1) ? undefined : answer.id;
    return this.chat.regenerate({ messageId, ...this.options });
  }

  async decide({ decisions }) {
    for (const decision of decisions) await this.chat.addToolApprovalResponse(decision);
  }
}

class AgUiPage extends Page {
  agent = new HttpAgent({ url: "/", threadId: this.id, fetch: this.fetch });
  isBusy = false;

  get messages() {
    return this.agent.messages;
  }
  get approvals() {
    return this.agent.pendingInterrupts.map(({ id }) => id);
  }

  show(messages) {
    this.agent = new HttpAgent({
      url: "/",
      threadId: this.id,
      fetch: this.fetch,
      initialMessages: messages,
    });
  }

  async resume(parameters) {
    this.error = undefined;
    const onRunErrorEvent = ({ event }) => {
      this.error = event.message;
      this.agent.pendingInterrupts = []; // the client keeps decided ones if the answer then fails
    };
    await this.agent
      .runAgent({ runId: this.nextId(), ...parameters }, { onRunErrorEvent })
      .catch((error) => (this.error ??= error.message));
  }

  replace(question) {
    const forwardedProps = { regenerate: true, lastSeenId: this.messages.at(-1).id };
    const index = this.messages.findIndex(({ id }) => id === question.id);
    this.agent.setMessages([...this.messages.slice(0, index), question]);
    return this.resume({ forwardedProps });
  }

  ask({ text, files, replaces }) {
    const parts = files.map(({ name, type, data }) => ({
      type: type.startsWith("image/") ? "image" : "document",
      source: { type: "data", value: data, mimeType: type },
      metadata: { filename: name },
    }));
    const content = parts.length ? [...parts, { type: "text", text }] : text;
    const question = { id: replaces ?? this.nextId(), role: "user", content };
    if (replaces) return this.replace(question);
    this.agent.addMessage(question);
    return this.resume();
  }

  regenerate({ question }) {
    return this.replace(this.messages.find(({ id }) => id === question));
  }

  decide({ decisions }) {
    const resume = decisions.map(({ id, ...payload }) => ({
      interruptId: id,
      status: "resolved",
      payload,
    }));
    return this.resume({ resume });
  }
}

async function act(page, action, args) {
  let crash;
  await page[action](args).catch((error) => (crash = error.stack));
  do await tick();
  while (page.isBusy); // a decision is sent in the background
  page.reply({ messages: page.messages, approvals: page.approvals, error: crash ?? page.error });
}

const pages = new Map();
for await (const line of createInterface({ input: process.stdin })) {
  const { name, protocol, chat, action, args } = JSON.parse(line);
  if (action === "reset") pages.clear();
  else {
    if (!pages.has(name)) {
      let count = 0; // IDs are not random, so that a seed repeats exactly
      const page = new (protocol === "ag-ui" ? AgUiPage : VercelPage)(chat);
      pages.set(name, Object.assign(page, { nextId: () => `${name}-${count++}` }));
    }
    const page = pages.get(name);
    const reply = await new Promise((resolve) => {
      page.reply = resolve;
      if (action === "respond") page.respond(new Response(args.body || null, args));
      else act(page, action, args);
    });
    process.stdout.write(`${JSON.stringify(reply)}\n`);
  }
}
