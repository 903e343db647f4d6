// Counts down from `seconds`. It runs in the browser, so that the server sends no ticks.

const TICK_MS = 250;

export default {
  props: { seconds: Number },
  template: `<span class="countdown" role="timer">{{ text }}</span>`,
  data: () => ({ text: "" }),
  watch: { seconds: { handler: "start", immediate: true } },
  unmounted() {
    clearInterval(this.timer);
  },
  methods: {
    start() {
      const began = performance.now();
      const tick = () => {
        const left = Math.ceil(this.seconds - (performance.now() - began) / 1000);
        const minutes = Math.floor(left / 60);
        const parts = minutes >= 60 ? [Math.floor(minutes / 60), minutes % 60, left % 60] : [minutes, left % 60];
        const time = parts.map((part, at) => String(part).padStart(at ? 2 : 1, "0")).join(":");
        this.text = left > 0 ? `${time} left` : "";
        if (left <= 0) clearInterval(this.timer);
      };
      clearInterval(this.timer);
      this.timer = setInterval(tick, TICK_MS);
      tick();
    },
  },
};
