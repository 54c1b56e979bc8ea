"""The parts of `scripts/real-drivers`, which compares Ilmenite with MySQL through real drivers."""
