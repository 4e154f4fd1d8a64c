// Stores, topics and disk space.

function storesView(all, { store, after }) {
  const counted = (one, field) => shown(one[field]) + (one[field + "_more"] ? "+" : "");
  const lags = gathered(all, report =>
    Object.entries(report.store_peers).map(([peer, lag]) => ({ peer, ...lag })));
  return [
    card(["Stores", remark(`keys and conflicts on host ${all.host}`)], live("stores", ({ stores }) =>
      table(["Store", "Resolver", "Replicas", "Keys", "Conflicts"], stores.map(one => [
        one.name, one.resolver, one.replicas, counted(one, "keys"),
        one.conflicts && link(counted(one, "conflicts"), { view: "stores", store: one.name })]),
        "No store is in use.", "stores"))),
    store && card(`Conflicts in ${store}`, live(
      paged(path`stores/${store}/conflicts`, { after }), ({ conflicts, next }) => [
        table(["Key", "When", "Resolved by", "Winner", "Losers"], conflicts.map(one => [
          one.key, time(one.at_ms / 1000), one.resolver, json(one.winner),
          one.losers.map(lost => h("div", json(lost)))]), "None.", "conflicts"),
        pager(conflicts.length == PAGE_ROWS && next)])),
    pair(
      card("Lag", table(["Host", "Peer", "Updates behind", "Retained for peer"], lags.map(one => [
        one.host, [one.peer, !one.connected && [" ", badge("cut off")]],
        one.connected ? one.behind_updates : null, bytes(one.hints_bytes)]),
        "Nothing is replicated.")),
      card("Rebalancing", table(["Host", "Ring", "Partitions to fetch", "To drop"],
        reportsOf(all).filter(one => one.store_moves).map(({ host, store_moves: moves }) => [
          host, [`epoch ${moves.epoch} `, badge(moves.ready ? "complete" : "moving")],
          moves.to_get, moves.to_drop]), "No store is in use."))),
  ];
}

const paged = (where, fields) => where && where + query({ limit: PAGE_ROWS, ...fields });

const letterOrders = (topic, { id, group }) => row(
  order("Retry", {
    where: path`topics/${topic}/dead-letters/${id}/retry`,
    question: `Deliver the dead letter ${id} to the group ${group} again?`,
    done: ({ retried }) => `The dead letter ${id} ${retried ? "was retried" : "no longer exists"}.`,
  }),
  order("Discard", {
    where: path`topics/${topic}/dead-letters/${id}`, method: "DELETE",
    question: `Discard the dead letter ${id}? This cannot be undone.`,
    done: ({ discarded }) => `The dead letter ${id} ${discarded ? "was discarded" : "no longer exists"}.`,
  }));

const topicLetters = (topic, after) => card(`Dead letters of the topic ${topic}`,
  liveOrLast(paged(path`topics/${topic}/dead-letters`, { after }), page => [
    keyedTable(["ID", "When", "Consumer group", "Subject", "Value", "Error", ""], page.dead_letters,
      one => one.id, one => [h("code", one.id), time(one.at), one.group, one.subject, json(one.value),
        foldedText(one.why), letterOrders(topic, one)], "None.", "letters"),
    pager(page.after)]));

const topicGroups = topic => card(`Consumer groups of the topic ${topic}`,
  live(path`topics/${topic}`, ({ groups }) => [
    keyedTable(["Group", "Pattern", "Waiting", "Taken", ""], groups, one => `${one.name}*${one.pattern}`,
      one => [one.name, one.pattern, one.waiting, one.taken, order("Delete", {
        where: path`topics/${topic}/listeners/${one.name}`, method: "DELETE",
        question: `Delete the group ${one.name} with its unread messages and dead letters?\n\n`
          + "This cannot be undone.",
        done: () => `The group ${one.name} was deleted.`,
      })], "None.", "topic-groups"),
    row(order("Purge", {
      where: path`topics/${topic}/messages`, method: "DELETE",
      question: `Delete all messages of the topic ${topic}?\n\nThat includes the unread messages of `
        + "every group, but not the dead letters. This cannot be undone.",
      done: ({ purged }) => `Deleted ${count(purged, "message")}.`,
    }))]));

function topicsView(all, { topic, after }) {
  if (topic) {
    return [row(link("← All topics", { view: "topics" })), topicLetters(topic, after), topicGroups(topic)];
  }
  const cells = name => {
    const { value: topic, error } = known(path`topics/${name}`);
    if (error || !topic) return [name, null, null, null, error?.message, null];
    return [link(name, { view: "topics", topic: name }), topic.messages, bytes(topic.size_bytes), span(topic.ttl),
      topic.groups.map(one =>
        h("div", one.name, remark(`${shown(one.waiting)} waiting, ${shown(one.taken)} taken`))),
      topic.handlers.map(one => h("div", className(one.kind), ".", one.method, remark(one.pattern)))];
  };
  return card("Topics", live(paged("topics", { after, limit: 10 }), page => [
    table(["Topic", "Messages", "Size", "Retention", "Consumer groups", "Handlers"], page.topics.map(cells),
      "No topic has messages.", "topics"),
    pager(page.after)]));
}

function diskView(all) {
  const sizes = (title, named, id) => table([title, "Size"],
    Object.entries(named).filter(([, size]) => size).map(([name, size]) => [name, bytes(size)]),
    "None.", id);
  const compact = order("Compact", {
    where: "disk:compact", needs: "operate",
    question: `Compact the files of host ${all.host}?\n\nThe host keeps serving.`,
    done: ({ files }) => `Host ${all.host} compacted ${count(files.length, "file")}.`,
  });
  return live("disk", disk => [
    pair(
      card(["Disk space", remark(`on host ${disk.host}`)], sizes("Contents", {
        "Live data": disk.live_bytes, History: disk.history_bytes, Logs: disk.log_bytes,
        "Free pages": disk.free_pages_bytes }, "disk-contents"), all.leader && row(compact)),
      card("Files", sizes("File", disk.file_bytes, "disk-files"))),
    pair(
      card("Live data by feature", sizes("Feature", disk.feature_bytes, "disk-features")),
      card("Largest namespaces", sizes("Namespace", disk.namespace_bytes, "disk-namespaces"))),
  ]);
}
