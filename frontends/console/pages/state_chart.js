// State bars on a time axis. ECharts draws the bars and the axis; the row names are buttons next to it.
// Times are milliseconds since 1970, formatted as UTC.

import { echarts } from "nicegui-echart";

const ROW = 24;
const AXIS = 26;
const SLIDER = 34;
const PADDING = 6;
const FONT_PX = 11.5;
const STEPS_S = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 21_600, 43_200, 86_400];
const STEPS_MS = [1, 2, 5, 10, 20, 50, 100, 200, 500, ...STEPS_S.map((seconds) => 1000 * seconds)];

function clockText(ms, precise) {
  return new Date(Math.max(0, ms)).toISOString().slice(11, precise ? 23 : 19);
}

export default {
  props: { view: Object, rows: Array, selected: String, cursor: Number },
  emits: ["pick", "point"],
  data: () => ({ zoom: null }),
  template: `
    <div class="state-chart" :style="{'--row': '${ROW}px', '--axis': '${AXIS}px'}">
      <ul class="row-names" aria-label="Rows">
        <li v-for="row in rows" :key="row.key" :data-kind="row.kind">
          <button v-if="row.kind === 'group'" :aria-pressed="row.key === selected" :title="row.name"
            @click="$emit('pick', row.key)">{{ row.name }}</button>
          <b v-else :title="row.name">{{ row.name }}</b>
          <span class="unseen">{{ row.bars.map((bar) => bar[2]).join(", then ") }}</span>
        </li>
      </ul>
      <div ref="plot" class="plot" aria-hidden="true" :style="{height: height + 'px'}"></div>
      <div class="row-notes">
        <span class="dim">Downtime</span>
        <span v-for="row in rows" :key="row.key">{{ row.note }}</span>
      </div>
      <div class="zoom" role="group" aria-label="Zoom">
        <button aria-label="Zoom in" @click="scale(0.5)">+</button>
        <button aria-label="Zoom out" :disabled="!zoom" @click="scale(2)">&minus;</button>
        <button aria-label="Fit the whole period" :disabled="!zoom" @click="scale(Infinity)">Fit</button>
      </div>
    </div>`,
  computed: {
    height() {
      return AXIS + this.rows.length * ROW + SLIDER;
    },
    range() {
      return this.zoom ?? [this.view.start, this.view.end];
    },
  },
  watch: {
    "view.key"() {
      this.zoom = null;
    },
  },
  mounted() {
    this.chart = echarts.init(this.$refs.plot, null, { renderer: "svg" });
    this.chart.on("datazoom", () => {
      const { start, end, startValue, endValue } = this.chart.getOption().dataZoom[0];
      this.zoom = start > 0 || end < 100 ? [startValue, endValue] : null;
      this.chart.setOption({ xAxis: this.ticks() });
    });
    this.chart.getZr().on("click", ({ offsetX, offsetY }) => {
      const row = this.rows[Math.floor((offsetY - AXIS) / ROW)];
      if (row) this.$emit("point", { row: row.key, ms: this.chart.convertFromPixel({ xAxisIndex: 0 }, offsetX) });
    });
    this.observers = [new ResizeObserver(this.draw), new MutationObserver(this.draw)];
    this.observers[0].observe(this.$refs.plot);
    this.observers[1].observe(document.body, { attributeFilter: ["class"] }); // the theme
    this.$watch(() => [this.view, this.rows, this.selected, this.cursor], this.draw, { flush: "post" });
  },
  beforeUnmount() {
    this.observers.forEach((observer) => observer.disconnect());
    this.chart.dispose();
  },
  methods: {
    // Multiply the visible period, keeping the cursor (or else the middle) in view.
    scale(factor) {
      const [from, to] = this.range;
      const { start, end } = this.view;
      const length = Math.max(10, (to - from) * factor);
      const middle = this.cursor > from && this.cursor < to ? this.cursor : (from + to) / 2;
      const first = Math.max(start, Math.min(middle - length / 2, end - length));
      this.zoom = length >= end - start ? null : [first, first + length];
      this.draw();
    },
    draw() {
      const style = getComputedStyle(this.$el);
      const colour = (name) => style.getPropertyValue(`--${name}`).trim();
      const font = `${FONT_PX}px ${style.fontFamily}`;
      const bars = this.rows.flatMap((row, index) =>
        row.bars.map(([start, end, label, tone, length]) => ({ start, end, label, tone, length, row, index })),
      );
      this.chart.resize();
      this.chart.setOption({
        animation: false,
        useUTC: true,
        textStyle: { fontFamily: style.fontFamily },
        grid: { left: 1, right: 1, top: AXIS, bottom: SLIDER, outerBoundsMode: "none" },
        xAxis: this.axis(colour),
        yAxis: { type: "value", min: 0, max: Math.max(1, this.rows.length), inverse: true, show: false },
        dataZoom: [this.slider(colour)],
        toolbox: { itemSize: 0, showTitle: false, feature: { dataZoom: { yAxisIndex: "none", filterMode: "none" } } },
        tooltip: {
          confine: true,
          backgroundColor: colour("card"),
          borderColor: colour("edge"),
          textStyle: { color: colour("ink"), fontSize: 12 },
          extraCssText: "white-space: normal",
          formatter: ({ dataIndex }) => this.tooltip(bars[dataIndex]),
        },
        series: [
          {
            type: "custom",
            clip: true,
            encode: { x: [0, 1], y: 2 },
            data: bars.map((bar) => [bar.start, bar.end, bar.index]),
            renderItem: (params, api) => this.bar(bars[params.dataIndex], params.coordSys, api, colour, font),
          },
          {
            type: "custom",
            clip: true,
            silent: true,
            data: this.cursor == null ? [] : [[this.cursor, 0]],
            renderItem: ({ coordSys }, api) => ({
              type: "rect",
              z2: 2, // above the bars, but below their labels
              shape: { x: api.coord([api.value(0), 0])[0] - 1, y: coordSys.y, width: 2, height: coordSys.height },
              style: { fill: colour("mark") },
            }),
          },
        ],
      });
      // Dragging zooms, except on a touch screen, where it must scroll the page.
      const dataZoomSelectActive = matchMedia("(hover: hover)").matches;
      this.chart.dispatchAction({ type: "takeGlobalCursor", key: "dataZoomSelect", dataZoomSelectActive });
    },
    // Ticks at round times, as dense as their labels allow. If no label fits, the start of the period gets one.
    ticks() {
      const [from, to] = this.range;
      const font = `${FONT_PX}px ${getComputedStyle(this.$el).fontFamily}`;
      const msPerPixel = (to - from) / Math.max(1, this.$refs.plot.clientWidth);
      const text = (ms, step) => clockText(ms, step < 1000);
      const labelMs = (step) => (echarts.format.getTextRect(text(to, step), font).width + 8) * msPerPixel;
      const day = STEPS_MS.at(-1);
      const step = STEPS_MS.find((each) => each >= 1.3 * labelMs(each)) ?? Math.ceil((1.3 * labelMs(day)) / day) * day;
      const values = [];
      for (let ms = Math.ceil(from / step) * step; ms < to; ms += step) values.push(ms);
      const labelled = values.filter((ms) => ms + labelMs(step) < to);
      if (!labelled.length) [values, labelled].forEach((list) => list.splice(0, Infinity, Math.ceil(from)));
      return { axisTick: { customValues: values }, axisLabel: { customValues: labelled, formatter: (ms) => text(ms, step) } };
    },
    axis(colour) {
      const { axisTick, axisLabel } = this.ticks();
      return {
        type: "time",
        position: "top",
        min: this.view.start,
        max: this.view.end,
        axisLine: { show: false },
        axisTick: { ...axisTick, show: true, length: 16, lineStyle: { color: colour("line") } },
        splitLine: { show: true, lineStyle: { color: colour("edge") } },
        axisLabel: {
          ...axisLabel,
          color: colour("dim"),
          fontSize: FONT_PX,
          align: "left",
          margin: 4,
          padding: [0, 0, 0, 4],
          showMinLabel: true,
          showMaxLabel: true,
        },
      };
    },
    slider(colour) {
      const { start, end } = this.view;
      const [from, to] = this.range.map((ms) => (100 * (ms - start)) / (end - start));
      return {
        type: "slider",
        filterMode: "none",
        start: from,
        end: to,
        minValueSpan: 10,
        left: 4,
        right: 8,
        bottom: 8,
        height: 14,
        brushSelect: false,
        showDetail: false,
        showDataShadow: false,
        borderColor: colour("edge"),
        backgroundColor: colour("card"),
        fillerColor: colour("soft"),
        handleStyle: { color: colour("card"), borderColor: colour("dim") },
      };
    },
    // A bar is at least 2 px wide. It gets the longest form of its label that fits, or none.
    bar({ start, end, label, tone, row, index }, area, api, colour, font) {
      const left = Math.max(api.coord([start, 0])[0], area.x);
      const right = Math.min(api.coord([end, 0])[0], area.x + area.width);
      if (right < left) return;
      const width = Math.max(2, right - left - 1);
      const y = AXIS + index * ROW + 2;
      const [ink, soft] = { move: ["mark", "mark-soft"], plain: ["dim", "soft"] }[tone] ?? [tone, `${tone}-soft`];
      const forms = [label, label.split(/, | \(/)[0], label.replace(/^on /, "").split(/, | on | to | while /)[0]];
      const text = forms.find((form) => echarts.format.getTextRect(form, font).width + 2 * PADDING <= width) ?? "";
      const narrow = width < 8;
      const shape = { x: narrow ? left - 1 : left, y, width, height: ROW - 4, r: narrow ? 0 : 3 };
      const stroke = row.key === this.selected ? colour(ink) : "none";
      const style = { fill: colour(narrow && tone !== "good" ? ink : soft), stroke, lineWidth: 1 };
      const caption = { text, x: left + PADDING, y: y + shape.height / 2, font, fill: colour(ink), verticalAlign: "middle" };
      return {
        type: "group",
        emphasisDisabled: true,
        children: [
          { type: "rect", shape, style, z2: narrow ? 2 : 1 },
          { type: "text", style: { ...caption, backgroundColor: colour(soft) }, z2: 3, silent: true },
        ],
      };
    },
    tooltip({ start, label, length, row }) {
      const text = echarts.format.encodeHTML;
      const since = clockText(start, true);
      return `<b>${text(row.name)}</b>: ${text(label)}<br>from ${since}, for ${text(length)}`;
    },
  },
};
