// A time axis with one lane per node and VM, one mark per fact, and a cursor.

export default {
  props: { lanes: Array, at: Number },
  emits: ["jump"],
  template: `
    <div class="lanes" role="img" :aria-label="'Timeline with ' + lanes.length + ' lanes; use the slider above to navigate'">
      <div v-for="lane in lanes" :key="lane.name" class="lane">
        <span class="lane-name">{{ lane.name }}</span>
        <svg class="lane-marks" viewBox="0 0 1000 20" preserveAspectRatio="none" @click="jump($event, lane)">
          <line class="lane-line" x1="0" y1="10" x2="1000" y2="10" />
          <line v-for="mark in lane.marks" :key="mark[1]" :class="['mark', mark[2]]" :x1="mark[0]" :x2="mark[0]" y1="3" y2="17" />
          <line class="now" :x1="at" :x2="at" y1="0" y2="20" />
        </svg>
      </div>
    </div>`,
  methods: {
    // Jump to the mark nearest to the click.
    jump(event, lane) {
      const box = event.currentTarget.getBoundingClientRect();
      const x = ((event.clientX - box.left) / box.width) * 1000;
      const nearest = lane.marks.reduce((best, mark) => (Math.abs(mark[0] - x) < Math.abs(best[0] - x) ? mark : best), lane.marks[0]);
      if (nearest) this.$emit("jump", nearest[1]);
    },
  },
};
