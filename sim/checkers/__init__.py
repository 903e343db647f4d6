"""What must hold in every history, looked at after every event. The judge sees everything and changes nothing."""
