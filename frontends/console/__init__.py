"""The web console. It displays and operates a lab, but plays no part in cluster decisions."""
