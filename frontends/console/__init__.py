"""One process that shows a cluster in the browser and answers over HTTP. It decides nothing."""
