"""The web console. It displays and operates a lab, but takes no part in cluster decisions."""
