// Draws a scene (frontends/api/live/scene.py) as a diagram: clients, hosts with their VMs, networks, and the array.
//
// Updates contain only the changed entries of the scene. CSS lays out the items; links are SVG lines between their
// measured positions.

const MAX_LINKED_HOSTS = 12; // with more hosts, only the links of the selected item are drawn
const MOVE_MS = 900;
const SIGNS = { Online: "●", Pending: "◔", Offline: "○", Failed: "✕", Unmonitored: "◌" };

export default {
  props: { scene: Object },
  emits: ["pick"],
  template: `
    <div ref="root" class="topology" :class="{ dense: dense }" role="group" :aria-label="'Cluster ' + (now.cluster || {}).name">
      <svg ref="links" class="links" aria-hidden="true">
        <g v-for="link in links" :key="link.key" :class="['link', link.kind, { cut: link.cut }]">
          <path :d="link.path" />
          <text v-if="link.cut" :x="link.x" :y="link.y">✕</text>
        </g>
      </svg>
      <div class="band clients" :ref="(e) => place('clients', e)"><span class="band-name">Clients</span></div>
      <div class="hosts">
        <section v-for="(host, name) in now.nodes" :key="name" class="host" :class="hostClass(name, host)">
          <button class="host-name" :ref="(e) => place('node ' + name, e)" :aria-pressed="chosen === 'node ' + name"
                  @click="pick('node', name)">
            <span class="label">{{ name }}</span>
            <span class="state">{{ hostState(name, host) }}</span>
          </button>
          <ul class="vms" :aria-label="'Runs on ' + name">
            <li v-for="machine in on[name]" :key="machine" :class="{ guest: now.groups[machine].kind === 'guest node' }">
              <button v-for="vm in [machine, ...on[machine]]" :key="vm" class="vm"
                      :class="now.groups[vm].state.toLowerCase()" :ref="(e) => place('group ' + vm, e)"
                      :aria-pressed="chosen === 'group ' + vm" :title="vm + ': ' + now.groups[vm].state"
                      @click="pick('group', vm)">
                <span class="sign" aria-hidden="true">{{ signs[now.groups[vm].state] || "?" }}</span>
                <span class="vm-name">{{ vm }}</span>
                <span class="unseen">{{ now.groups[vm].state }}</span>
                <span v-if="now.groups[vm].to" class="moving">→ {{ now.groups[vm].to }}</span>
              </button>
            </li>
          </ul>
        </section>
      </div>
      <div v-if="unowned.length" class="band unowned">No owner:
        <button v-for="vm in unowned" :key="vm" class="vm" :aria-pressed="chosen === 'group ' + vm" @click="pick('group', vm)">
          {{ vm }} <span class="state">{{ now.groups[vm].state }}</span>
        </button>
      </div>
      <div v-for="(state, name) in buses" :key="name" class="band bus" :class="state">
        <button :ref="(e) => place(name, e)" :aria-pressed="chosen === 'process ' + name" @click="pick('process', name)">
          Heartbeat network {{ name.slice(4) }}<span v-if="state !== 'running' && state !== 'unknown'"> is {{ state }}</span>
        </button>
      </div>
      <section class="san" :class="now.processes && now.processes.san">
        <button class="san-name" :ref="(e) => place('san', e)" :aria-pressed="chosen === 'process san'"
                @click="pick('process', 'san')">
          SAN array<span v-if="now.processes && now.processes.san === 'dead'"> is dead</span>
        </button>
        <ul class="luns">
          <li v-for="(lun, number) in shownLuns" :key="number">
            <button class="lun" :class="{ held: lun.holder }" :ref="(e) => place('lun ' + number, e)"
                    :aria-pressed="chosen === 'lun ' + number" @click="pick('lun', number)">
              LUN {{ number }} <span class="use">{{ lun.use }}</span>
              <span v-if="lun.holder" class="unseen">reserved by {{ lun.holder }}</span>
            </button>
          </li>
        </ul>
      </section>
    </div>`,
  data() {
    return { now: this.scene || {}, chosen: "", links: [], signs: SIGNS };
  },
  computed: {
    dense() {
      return Object.keys(this.now.nodes || {}).length > MAX_LINKED_HOSTS;
    },
    buses() {
      return Object.fromEntries(Object.entries(this.now.processes || {}).filter(([name]) => name.startsWith("bus-")));
    },
    on() {
      const owners = Object.keys({ ...this.now.nodes, ...this.now.groups }); // a guest cluster's groups are on VMs
      const found = Object.fromEntries(owners.map((name) => [name, []]));
      for (const [name, group] of Object.entries(this.now.groups || {})) (found[group.owner] || []).push(name);
      return found;
    },
    unowned() {
      const { nodes, groups } = { groups: {}, ...this.now };
      return Object.keys(groups).filter((name) => !(groups[name].owner in nodes || groups[name].owner in groups));
    },
    shownLuns() {
      const all = Object.entries(this.now.luns || {});
      if (all.length <= 40) return this.now.luns || {};
      const group = (this.now.groups || {})[(this.chosen || "").slice(6)];
      const wanted = all.filter(([number, lun]) => lun.use === "witness" || (group && group.lun === Number(number)));
      return Object.fromEntries(wanted);
    },
  },
  watch: {
    chosen() {
      this.$nextTick(this.draw);
    },
  },
  created() {
    this.places = {};
  },
  mounted() {
    this.resized = new ResizeObserver(() => this.draw());
    this.resized.observe(this.$refs.root);
    this.$nextTick(this.draw);
  },
  unmounted() {
    this.resized.disconnect();
  },
  methods: {
    // Merge an update into the scene, and animate the VMs that changed owner.
    change(parts) {
      const from = {};
      for (const [name, group] of Object.entries(parts.groups || {})) {
        const before = (this.now.groups || {})[name];
        const place = this.places["group " + name];
        if (before && before.owner !== group.owner && place) from[name] = place.getBoundingClientRect();
      }
      for (const [part, value] of Object.entries(parts)) {
        this.now[part] = part === "cluster" ? value : { ...this.now[part], ...value };
      }
      this.$nextTick(() => {
        this.animateMoves(from);
        this.draw();
      });
    },
    animateMoves(from) {
      if (window.matchMedia("(prefers-reduced-motion: reduce)").matches) return;
      for (const [name, before] of Object.entries(from)) {
        const place = this.places["group " + name];
        if (!place) continue;
        const after = place.getBoundingClientRect();
        const away = `translate(${before.left - after.left}px, ${before.top - after.top}px)`;
        place.animate([{ transform: away }, { transform: "none" }], { duration: MOVE_MS, easing: "ease-in-out" });
      }
      if (Object.keys(from).length) this.follow(performance.now() + MOVE_MS + 50);
    },
    follow(until) {
      this.draw();
      if (performance.now() < until) requestAnimationFrame(() => this.follow(until));
    },
    place(name, element) {
      if (element) this.places[name] = element;
      else delete this.places[name];
    },
    choose(item) {
      this.chosen = item;
    },
    pick(kind, name) {
      this.$emit("pick", { kind, name: String(name) });
    },
    // True if the process of a host, or of a VM's host, is running, regardless of its state in the cluster.
    runs(name) {
      const { process } = this.now.nodes[name] || this.now.nodes[(this.now.groups[name] || {}).owner] || {};
      return process !== "dead" && process !== "frozen";
    },
    hostClass(name, host) {
      const gone = host.process === "dead" || host.process === "frozen" ? host.process : host.state.toLowerCase();
      return [gone, { leader: this.now.cluster.leader === name }];
    },
    hostState(name, host) {
      const process = host.process === "dead" || host.process === "frozen" ? host.process : host.state;
      const labels = [process];
      if (this.now.cluster.leader === name) labels.push("leader");
      if (host.vote && this.now.cluster.quorum) labels.push("voter");
      return labels.join(", ");
    },
    // Compute the lines for links and reservations from the current layout.
    draw() {
      const root = this.$refs.root;
      if (!root || !this.now.nodes) return;
      const origin = root.getBoundingClientRect();
      const found = [];
      const at = (name, side) => {
        const box = this.places[name] && this.places[name].getBoundingClientRect();
        if (!box || !box.width) return null;
        const y = side === "top" ? box.top : box.bottom;
        return { x: box.left + box.width / 2 - origin.left, y: y - origin.top, left: box.left - origin.left, right: box.right - origin.left };
      };
      const line = (kind, key, start, end, cut) => {
        if (!start || !end) return;
        const middle = (start.y + end.y) / 2;
        const path = `M${start.x},${start.y} C${start.x},${middle} ${end.x},${middle} ${end.x},${end.y}`;
        found.push({ kind, key, path, cut, x: (start.x + end.x) / 2, y: middle });
      };
      const hosts = Object.entries(this.now.nodes);
      hosts.forEach(([name, host], number) => {
        if (this.dense && this.chosen !== "node " + name) return;
        const card = this.places["node " + name] && this.places["node " + name].parentElement.getBoundingClientRect();
        if (!card) return;
        Object.keys(this.buses).forEach((bus, order) => {
          const cable = at(bus, "top");
          const x = card.left - origin.left + card.width * (0.12 + 0.07 * order);
          const cut = host.cut.includes("bus:" + bus.slice(4)) || this.buses[bus] === "dead";
          if (cable) line("heartbeat", bus + name, { x, y: card.bottom - origin.top }, { x, y: cable.y }, cut);
        });
        const paths = host.cut.filter((link) => link.startsWith("array"));
        if (paths.length) {
          const x = card.right - origin.left - 14;
          line("path", "san" + name, { x, y: card.bottom - origin.top }, at("san", "top"), true);
        }
      });
      for (const [name, group] of Object.entries(this.now.groups)) {
        if (this.dense && this.chosen !== "group " + name) continue;
        const vm = at("group " + name, "bottom");
        const lun = this.now.luns[String(group.lun)];
        if (lun && lun.holder && lun.holder === group.owner) line("reserves", "lun" + name, vm, at("lun " + group.lun, "top"), false);
        const served = group.state === "Online" && this.runs(group.owner);
        const top = at("group " + name, "top");
        if (top && group.kind === "VM") line("client", "client" + name, { x: top.x, y: at("clients", "bottom").y }, top, !served);
      }
      const witness = this.now.cluster.witness_holder;
      if (witness && this.now.cluster.witness_lun >= 0 && (!this.dense || this.chosen === "node " + witness)) {
        const host = this.places["node " + witness];
        if (host) {
          const card = host.parentElement.getBoundingClientRect();
          const start = { x: card.right - origin.left - 30, y: card.bottom - origin.top };
          line("witness", "witness", start, at("lun " + this.now.cluster.witness_lun, "top"), false);
        }
      }
      this.links = found;
    },
  },
};
