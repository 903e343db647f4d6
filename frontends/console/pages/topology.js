// Draws a scene (frontends/api/live/scene.py): sites, racks, hosts with their VMs, networks, storage and the witness.
//
// Updates contain only the changed entries of the scene. CSS lays out everything. A link is a short stub below its
// host, and the path of the selected item is highlighted, so no line crosses any text.

const MAX_NAMED_HOSTS = 12; // with more hosts or VMs than these, each VM is a square without a name
const MAX_NAMED_VMS = 160;
const MAX_DISKS = 48; // with more disks than this, only those of the selected item are drawn
const MOVE_MS = 1100;
const WITNESSES = { disk: "Disk witness", "file-share": "File share witness", cloud: "Cloud witness" };
const CHIPS = { "Paused-Critical": "failed", "Not running": "unknown", "Partial online": "partial" };
const TONES = { Up: "good", Paused: "wait", Joining: "wait", Isolated: "wait", Evicted: "plain", Bare: "plain" };

const stopped = (process) => ["dead", "frozen", "unreachable"].includes(process);
const attached = (host, rail) => rail.kind !== "network" || !host.no_switch.includes(rail.name);
const capital = (text) => text[0].toUpperCase() + text.slice(1);
const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;

function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(bytes || 1) / 10));
  return `${+(bytes / 1024 ** power).toFixed(1)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

// A component of its own, so that a change redraws only the hosts that it concerns.
const hasFault = (host, link, cut) =>
  host.injected.some((fault) => fault.cut === cut && (fault.links.includes(link) || fault.links.includes(link.split(":")[0])));
// A node that starts with a cut link never reports that the link went down.
const isCut = (host, link) => host.cut.includes(link) || hasFault(host, link, true);

const Host = {
  props: { name: String, host: Object, vms: Array },
  inject: ["diagram"],
  template: `
    <div class="slot">
      <div class="host" :class="[look, tone, { lit: diagram.lit.has('node ' + name) }]">
        <button class="host-name" :aria-pressed="diagram.chosen === 'node ' + name" @click="diagram.pick('node', name)">
          <span class="label">{{ name }}</span> <span class="pill" :class="tone">{{ host.state === "Evicted" ? "Not joined" : host.state }}</span>
        </button>
        <div class="dim facts">{{ facts }}</div>
        <div v-if="diagram.service(name)" class="dim facts">{{ diagram.service(name) }}</div>
        <span v-if="host.memory_mb" class="meter"><i :style="{ width: (100 * usedMb) / host.memory_mb + '%' }"></i></span>
        <div class="vms" role="group" :aria-label="'Runs on ' + name">
          <template v-for="vm in vms" :key="vm">
            <span v-if="diagram.now.groups[vm].kind === 'guest node'" class="guest">
              <button v-bind="diagram.chip(vm)">{{ diagram.caption(vm) }}</button>
              <small v-if="!diagram.dense" class="dim">guest node{{ diagram.on[vm]?.length ? " with" : "" }}</small>
              <button v-for="role in diagram.on[vm]" :key="role" v-bind="diagram.chip(role)">{{ diagram.caption(role) }}</button>
            </span>
            <button v-else v-bind="diagram.chip(vm)">{{ diagram.caption(vm) }}</button>
          </template>
        </div>
        <div v-for="fault in host.injected" class="injected" :class="{ severed: fault.cut }">
          <b>{{ fault.links.length > 4 ? fault.links.length + " links" : fault.links.join(" ") }}</b> {{ fault.effect }}
        </div>
      </div>
      <div class="stubs">
        <span v-for="link in links" :key="link.label" class="stub" :class="{ cut: link.cut, slow: link.slow && !link.cut, off: link.off, lit: link.lit }"
              :title="link.title + (link.cut ? ' is cut' : link.off ? ' is down' : link.slow ? ' is degraded' : ' is up')">{{ link.label }}</span>
      </div>
    </div>`,
  computed: {
    look() {
      return stopped(this.host.process) ? this.host.process : this.host.state.toLowerCase();
    },
    tone() {
      return stopped(this.host.process) && this.host.state !== "Evicted" ? "bad" : TONES[this.host.state] || "bad";
    },
    usedMb() {
      const groups = this.vms.map((vm) => this.diagram.now.groups[vm]);
      return groups.reduce((sum, group) => sum + (["Offline", "Failed"].includes(group.state) ? 0 : group.memory_mb), 0);
    },
    facts() {
      const { host, diagram } = this;
      const gib = (mb) => +(mb / 1024).toFixed(1);
      const parts = [diagram.now.cluster.bare ? "not in a cluster" : host.vote ? "1 vote" : "no vote"];
      if (stopped(host.process)) parts.push(`process ${host.process}`);
      else {
        if (diagram.now.cluster.leader === this.name) parts.push("leader");
        if (diagram.dense) parts.push(count(this.vms.length, "VM"));
        else if (host.memory_mb) parts.push(`${gib(this.usedMb)} of ${gib(host.memory_mb)} GiB`);
        else if (this.usedMb) parts.push(`${gib(this.usedMb)} GiB in use`);
      }
      return parts.join(" · ");
    },
    links() {
      const { host, diagram } = this;
      return diagram.rails.filter((rail) => attached(host, rail)).map((rail) => ({
        label: rail.stub,
        title: `The link from ${this.name} to ${rail.title}`,
        cut: !stopped(host.process) && rail.links.some((link) => isCut(host, link)),
        slow: rail.links.some((link) => hasFault(host, link, false)),
        off: stopped(host.process) || stopped(rail.process),
        lit: diagram.lit.has(rail.item) && (diagram.chosen === rail.item || diagram.lit.has("node " + this.name)),
      }));
    },
  },
};

export default {
  components: { Host },
  props: { scene: Object, services: Object, moved: Object },
  emits: ["pick"],
  provide() {
    return { diagram: this };
  },
  template: `
    <div class="topology" :class="{ dense }" role="group" :aria-label="'Cluster ' + now.cluster.name" @click="pickVm">
      <div class="sites">
        <div v-for="(names, site) in sites" :key="site" :class="site ? 'site' : 'no-site'" :style="{ '--hosts': names.length }">
          <button v-if="site" class="site-name" v-bind="item('site', site)">Site {{ site }}</button>
          <div class="racks">
            <div v-for="(hosts, rack) in groupBy('rack', names)" :key="rack" :class="rack ? 'rack' : 'no-rack'" :style="{ '--hosts': hosts.length }">
              <button v-if="rack" class="rack-name" v-bind="item('rack', rackName(site, rack))">Rack {{ rack }}</button>
              <div class="hosts"><Host v-for="name in hosts" :key="name" :name="name" :host="now.nodes[name]" :vms="on[name]" /></div>
            </div>
          </div>
        </div>
      </div>
      <div v-if="on[''].length" class="vms unowned">
        <span class="dim">Without an owner:</span>
        <button v-for="vm in on['']" :key="vm" v-bind="chip(vm)">{{ caption(vm) }}</button>
      </div>
      <div class="rails">
        <button v-for="rail in rails" :key="rail.item" class="rail" v-bind="item(rail.kind, rail.name)"
                :class="{ broken: isStopped(rail.process) }">
          <span>{{ rail.title }}<span v-if="rail.note" class="dim"> · {{ rail.note }}</span></span>
          <span v-if="isStopped(rail.process)" class="pill bad">{{ capital(rail.process) }}</span>
          <span v-else :class="{ wait: reach(rail).partial }">{{ reach(rail).text }}</span>
        </button>
      </div>
      <div class="stores">
        <button v-for="[number, lun] in volumes" :key="number" class="store" v-bind="item('lun', number)">
          <span class="store-head"><b>{{ lun.use }}</b> <span class="dim">{{ allocation(lun) }}</span></span>
          <span v-if="lun.size" class="meter"><i :style="{ width: (100 * lun.allocated) / lun.size + '%' }"></i></span>
          <span class="dim">{{ count(users[number] || 0, "VM") }}{{ lun.coordinator && " · owner " + lun.coordinator }}</span>
        </button>
        <div v-if="disks.total" class="store disks">
          <span class="store-head"><b>{{ count(disks.total, "disk") }}</b></span>
          <button v-for="[number, lun] in disks.shown" :key="number" class="lun" :class="{ held: lun.holder }"
                  v-bind="item('lun', number)" :title="lun.holder ? 'Reserved by ' + lun.holder : 'Not reserved'">
            <span class="dim">LUN {{ number }}</span> {{ lun.use }}
          </button>
          <span v-if="disks.total > disks.shown.length" class="dim">
            {{ (disks.total - disks.shown.length).toLocaleString("en") }} are not drawn. Select a host or VM to see its disks.
          </span>
        </div>
        <button class="store witness" v-bind="item('witness', 'witness')">
          <span class="store-head">
            <b>{{ witness.title }}</b> <span v-if="witness.state" class="pill" :class="witness.tone">{{ witness.state }}</span>
          </span>
          <span class="dim">{{ witness.facts }}</span>
        </button>
      </div>
      <div v-if="path" class="path">{{ path }}</div>
      <div v-if="Object.keys(moved).length" class="dim legend"><span><i class="key moved"></i> Moved in the last 5 minutes</span></div>
      <div v-if="dense" class="dim legend">
        <span>Each square is a VM. Point to one to see its name.</span>
        <span v-for="state in ['Online', 'Pending', 'Unmonitored', 'Offline', 'Failed']" :key="state">
          <i class="key" :class="state.toLowerCase()"></i> {{ state }}
        </span>
      </div>
    </div>`,
  data() {
    return { now: this.scene, chosen: "" };
  },
  computed: {
    dense() {
      return Object.keys(this.now.nodes).length > MAX_NAMED_HOSTS || Object.keys(this.now.groups).length > MAX_NAMED_VMS;
    },
    sites() {
      return this.groupBy("site", Object.keys(this.now.nodes));
    },
    // The groups of each owner; "" for those without one. An unchanged list keeps its identity, to avoid a redraw.
    on() {
      const { nodes, groups } = this.now;
      const found = Object.create(null);
      for (const name of ["", ...Object.keys(nodes)]) found[name] = [];
      for (const [name, { owner }] of Object.entries(groups)) (found[owner in nodes || owner in groups ? owner : ""] ??= []).push(name);
      for (const [owner, names] of Object.entries(found)) {
        if (this.lastOn?.[owner]?.join("/") === names.join("/")) found[owner] = this.lastOn[owner];
      }
      return (this.lastOn = found);
    },
    users() {
      const found = {};
      for (const { luns } of Object.values(this.now.groups)) {
        for (const lun of new Set(luns)) found[lun] = (found[lun] || 0) + 1;
      }
      return found;
    },
    rails() {
      const { processes, cluster } = this.now;
      const rail = (kind, name, title, stub, links, note) => ({
        note: [note, kind === "process" && this.service(name)].filter(Boolean).join(" · "),
        kind, name, title, stub, links, item: `${kind} ${name}`, process: kind === "process" && processes[name],
      });
      return [
        ...cluster.cluster_networks.map(({ bus, title, use }) => rail("process", `bus-${bus}`, title, bus, [`bus:${bus}`], use)),
        ...cluster.networks.map((name) => rail("network", name, name, name, [`network:${name}`], "VM network")),
        rail("process", "san", "SAN array", "SAN", cluster.paths.map((path) => `array:${path}`), cluster.array_sites.join(" and ")),
      ];
    },
    volumes() {
      return Object.entries(this.now.luns).filter(([, lun]) => lun.kind === "volume");
    },
    disks() {
      const all = Object.entries(this.now.luns).filter(([, lun]) => lun.kind === "disk");
      return { total: all.length, shown: all.length <= MAX_DISKS ? all : all.filter(([number]) => this.lit.has("lun " + number)) };
    },
    witness() {
      const { cluster, processes } = this.now;
      if (!cluster.witness) return { title: "No witness", facts: cluster.bare ? "There is no cluster" : "Only the nodes vote" };
      const process = processes[cluster.witness === "disk" ? "san" : "witness"];
      const place = cluster.witness === "disk" ? `LUN ${cluster.witness_lun}` : cluster.witness_site && `Site ${cluster.witness_site}`;
      const [state, tone] = stopped(process) ? ["Unreachable", "bad"] : cluster.witness_holder ? ["Online", "good"] : ["Offline", "wait"];
      const facts = [place, cluster.witness_vote ? "1 vote" : "no vote", cluster.witness_holder && `held by ${cluster.witness_holder}`];
      if (cluster.witness !== "disk") facts.push(this.service("witness"));
      return { title: WITNESSES[cluster.witness], state, tone, facts: facts.filter(Boolean).join(" · ") };
    },
    // The selected item and those connected to it.
    lit() {
      const found = new Set([this.chosen]);
      if (!this.chosen) return found;
      const { groups, cluster } = this.now;
      const [, kind, name] = this.chosen.match(/^(\S+) (.*)$/);
      const add = (vm) => {
        const { owner, luns } = groups[vm];
        const host = groups[owner]?.owner ?? owner;
        for (const item of [`group ${vm}`, `group ${owner}`, `node ${host}`, "process san"]) found.add(item);
        for (const lun of luns) found.add(`lun ${lun}`);
      };
      if (kind === "group" && groups[name]) add(name);
      if (kind === "lun") Object.keys(groups).filter((vm) => groups[vm].luns.includes(Number(name))).forEach(add);
      if (kind === "node") for (const vm of this.on[name] || []) for (const lun of groups[vm].luns) found.add(`lun ${lun}`);
      if (kind === "witness") found.add(`node ${cluster.witness_holder}`);
      return found;
    },
    path() {
      const name = this.chosen.startsWith("group ") && this.chosen.slice(6);
      const group = name && this.now.groups[name];
      const lun = group && this.now.luns[group.luns[0]];
      if (!lun) return "";
      const disk = lun.kind === "volume" ? `${lun.use} (LUN ${group.luns[0]})` : `LUN ${group.luns[0]}`;
      const steps = [name, group.owner, this.now.groups[group.owner]?.owner, "SAN array", disk].filter(Boolean);
      const reserved = lun.kind === "volume" ? "shared by all registered nodes" : lun.holder ? `reserved by ${lun.holder}` : "not reserved";
      const others = group.luns.slice(1).map((number) => `; also on LUN ${number}`).join("");
      return `${steps.join(" → ")}, ${reserved}${others}; fencing token ${group.fencing_token}`;
    },
  },
  methods: {
    capital,
    count,
    isStopped: stopped,
    service(process) {
      return Object.hasOwn(this.services, process) ? `service ${this.services[process]}` : "";
    },
    groupBy(field, hosts) {
      const found = Object.create(null);
      for (const name of hosts) (found[this.now.nodes[name][field]] ??= []).push(name);
      return found;
    },
    // The name by which the server knows a rack (rack_name in model/scenario/fault_domains.py).
    rackName(site, rack) {
      const elsewhere = Object.values(this.now.nodes).some((node) => node.rack === rack && node.site !== site);
      return site && elsewhere ? `${site}/${rack}` : rack;
    },
    // Merge an update into the scene, and animate the VMs that changed owner.
    change(parts) {
      const moved = Object.keys(parts.groups || {}).filter((vm) => this.now.groups[vm]?.owner !== parts.groups[vm].owner);
      const from = this.positions(moved);
      for (const [part, entries] of Object.entries(parts)) {
        for (const [name, value] of Object.entries(entries)) {
          if (part === "groups" && this.now.groups[name]) Object.assign(this.now.groups[name], value);
          else if (JSON.stringify(this.now[part][name]) !== JSON.stringify(value)) this.now[part][name] = value;
        }
      }
      if (!matchMedia("(prefers-reduced-motion: reduce)").matches) this.$nextTick(() => this.animateMoves(from));
    },
    positions(vms) {
      const chips = vms.map((vm) => [vm, this.$el.querySelector(`[data-vm="${CSS.escape(vm)}"]`)]).filter(([, chip]) => chip);
      return new Map(chips.map(([vm, chip]) => [vm, { chip, box: chip.getBoundingClientRect() }]));
    },
    animateMoves(from) {
      for (const [vm, { chip, box }] of this.positions([...from.keys()])) {
        const before = from.get(vm).box;
        const flying = { zIndex: 5, boxShadow: "0 0 0 2px var(--mark)" };
        const start = `translate(${before.left - box.left}px, ${before.top - box.top}px)`;
        chip.animate([{ ...flying, transform: start }, { ...flying, transform: "none" }], { duration: MOVE_MS, easing: "ease-in-out" });
      }
    },
    choose(item) {
      this.chosen = item;
    },
    pick(kind, name) {
      this.$emit("pick", { kind, name });
    },
    pickVm(event) {
      if (event.target.dataset.vm) this.pick("group", event.target.dataset.vm);
    },
    item(kind, name) {
      const item = `${kind} ${name}`;
      return { class: { lit: this.lit.has(item) }, "aria-pressed": this.chosen === item, onClick: () => this.pick(kind, name) };
    },
    chip(vm) {
      const { state, to, kind } = this.now.groups[vm];
      const moved = Object.hasOwn(this.moved, vm);
      const label = `${vm} ${state}${to && ", moving to " + to}${moved ? ", just moved" : ""}`;
      return {
        class: ["vm", CHIPS[state] || state.toLowerCase(), { moved, moving: to, role: kind === "role", lit: this.lit.has("group " + vm) }],
        title: moved ? `${label} from ${this.moved[vm]}` : label, "aria-label": label, "aria-pressed": this.chosen === "group " + vm, "data-vm": vm,
      };
    },
    caption(vm) {
      const { to } = this.now.groups[vm];
      return this.dense ? "" : vm + (to && ` → ${to}`);
    },
    reach(rail) {
      const members = Object.values(this.now.nodes).filter((node) => node.state !== "Evicted");
      const up = members.flatMap((node) => (stopped(node.process) || !attached(node, rail) ? [] : rail.links.filter((link) => !isCut(node, link))));
      const total = members.length * rail.links.length;
      return { partial: up.length < total, text: `${up.length} of ${count(total, rail.name === "san" ? "path" : "node")}` };
    },
    allocation(lun) {
      return lun.size ? `${Math.round((100 * lun.allocated) / lun.size)} % of ${size(lun.size)}` : "";
    },
  },
};
