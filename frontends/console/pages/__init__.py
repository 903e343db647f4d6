"""The pages that people look at. They show what `frontends.console.feed` knows, and act through it."""
